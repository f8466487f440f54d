//! Tests that run real processes of this binary: the lab and a witness.

#![allow(clippy::unwrap_used)]

mod lab;
mod witness;
