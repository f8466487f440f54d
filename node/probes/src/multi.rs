//! The `multi` monitor type: fails when enough other monitors have failed. Core evaluates it from their
//! results, so only its keys are defined here.

use std::future::ready;

use tasuki_core::{
    config::{TypedConfig, ValueKind},
    monitor::{MULTI, ProbeError},
    types::{AttributeKind, BuiltIn},
};

use crate::{
    rights::Rights,
    table::{Fault, ProbeType, key},
};

pub(crate) const PROBE: ProbeType = ProbeType {
    name: MULTI,
    doc: "fewer than `least` of the listed monitors have failed on the same server",
    keys: &[
        BuiltIn {
            required: true,
            ..key("monitors", AttributeKind::Names("monitors"), "The monitors to combine.")
        },
        BuiltIn {
            range: Some((1, 1000)),
            ..key(
                "least",
                AttributeKind::Value(ValueKind::Integer),
                "How many of them must fail for this monitor to fail. By default, all.",
            )
        },
    ],
    check: check_config,
    rights: Rights::UNPRIVILEGED,
    run: |_, _| Box::pin(ready(Err(ProbeError::Late("this monitor is evaluated by the node".to_owned())))),
};

fn check_config(given: &TypedConfig) -> Result<(), Fault> {
    let others: Vec<&str> = given.names("monitors").collect();
    if let Some(twice) = others.iter().enumerate().find(|(at, name)| others[..*at].contains(name)) {
        let why = format!("names {} twice", twice.1);
        return Err(Fault { key: "monitors", why, expected: "each monitor once" });
    }
    if given
        .number("least")
        .is_some_and(|least| usize::try_from(least).is_ok_and(|least| least > others.len()))
    {
        let why = "exceeds the number of `monitors`".to_owned();
        return Err(Fault { key: "least", why, expected: "at most the number of `monitors`" });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use tasuki_core::config::Value;

    use super::*;
    use crate::dialogue::mock::{LIMIT, settings, text};

    #[test]
    fn no_more_can_be_bad_than_there_are() {
        let fault = |monitors: &str, least: i64| {
            let own = [("monitors", text(monitors)), ("least", Value::Integer(least))];
            check_config(&settings(MULTI, &own, LIMIT).what).map_err(|fault| fault.key)
        };
        assert_eq!(fault("disk link", 2), Ok(()));
        assert_eq!(fault("disk link", 3), Err("least"));
        assert_eq!(fault("disk disk", 1), Err("monitors"));
    }
}
