//! Sizes, and the result of verifying a mirror.

/// Summarises the result of a verification.
#[must_use]
pub fn verdict(verified: &tasuki_app::mirrors::VerifyResult) -> String {
    let against = verified.server.as_ref().map_or_else(String::new, |server| format!(" with {server}"));
    let compared = bytes(verified.compared);
    let differs: u64 = verified.different.iter().map(|(_, length)| length).sum();
    let mut text = match differs {
        0 => format!("{compared} compared{against}: no difference"),
        _ => format!(
            "{compared} compared{against}: {} differ, in {} ranges",
            bytes(differs),
            verified.different.len()
        ),
    };
    if verified.repaired && differs > 0 {
        text += ", marked to be copied";
    }
    if !verified.problem.is_empty() {
        text += &format!("; ended early: {}", verified.problem);
    }
    text
}

/// Formats a size in binary units.
#[must_use]
pub fn bytes(bytes: u64) -> String {
    let units = ["KiB", "MiB", "GiB", "TiB", "PiB"];
    if bytes < 1024 {
        return format!("{bytes} B");
    }
    // Tenths, without floating point: no size is rounded up to the next unit.
    let mut tenths = u128::from(bytes) * 10;
    let mut unit = "B";
    for next in units {
        if tenths < 10_240 {
            break;
        }
        (tenths, unit) = (tenths / 1024, next);
    }
    format!("{}.{} {unit}", tenths / 10, tenths % 10)
}
