//! Tests of the shipped artefacts: the package and the lab in containers, the service and the worked example
//! under systemd.

#![allow(clippy::unwrap_used)]

mod deploy_ansible;
mod deploy_debian;
mod deploy_example;
mod deploy_lab;
mod deploy_rpm;
mod deploy_systemd;
