//! Sizes, and the result of verifying a mirror.

use tasuki_app::mirrors::{CopyStatus, VerifyResult, VolumeStatus};

/// Summarises the result of a verification.
#[must_use]
pub fn verdict(verified: &VerifyResult) -> String {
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
        text += ", repaired";
    }
    if let Some(image) = &verified.saved {
        text += &format!("; their former content is saved on the primary as {}", image.display());
    }
    if !verified.problem.is_empty() {
        text += &format!("; ended early: {}", verified.problem);
    }
    text
}

/// Summarises offsets and lengths, as `8.0 KiB in 1 range`.
#[must_use]
pub fn amount(ranges: &[(u64, u64)]) -> String {
    let total: u64 = ranges.iter().map(|(_, length)| length).sum();
    format!("{} in {} {}", bytes(total), ranges.len(), if ranges.len() == 1 { "range" } else { "ranges" })
}

/// The remedy for replicas that differ, with the complete command for each choice.
#[must_use]
pub fn repair_advice(volume: &VolumeStatus) -> String {
    let name = &volume.name;
    let command =
        |copy: &CopyStatus| format!("`tasuki mirror verify {name} --repair --from {}`", copy.server);
    let commands: Vec<String> = volume.copies.iter().map(command).collect();
    format!(
        "Tasuki cannot know which replica is right. `tasuki mirror differences {name}` lists the ranges and \
         files; then name the server whose data to keep: {}",
        commands.join(" or ")
    )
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
