//! Tests of the isolation policy.
