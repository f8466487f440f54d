//! Sizes, and the result of verifying a mirror.

use tasuki_app::{
    mirrors::{CopyStatus, VerifyResult, VolumeStatus},
    wording::say,
};
use tasuki_core::{ids::ServerName, internal::replica_sets::IS_OUTVOTED};

/// Summarises the result of a verification.
#[must_use]
pub fn verdict(verified: &VerifyResult) -> String {
    let size = bytes(verified.compared);
    let compared = match &verified.server {
        Some(server) => say!("{size} compared with {server}", size, server),
        None => say!("{size} compared", size),
    };
    let differs: u64 = verified.different.iter().map(|(_, length)| length).sum();
    let mut text = match differs {
        0 => say!("{compared}: no difference", compared),
        _ if verified.different.len() == 1 => {
            say!("{compared}: {size} differ, in 1 range", compared, size = bytes(differs))
        }
        _ => say!(
            "{compared}: {size} differ, in {count} ranges",
            compared,
            size = bytes(differs),
            count = verified.different.len()
        ),
    };
    if verified.repaired && differs > 0 {
        text += &say!(", repaired");
    }
    if let Some(image) = &verified.saved {
        text += &say!("; their former content is saved on the primary as {file}", file = image.display());
    }
    if !verified.problem.is_empty() {
        text += &say!("; ended early: {problem}", problem = verified.problem);
    }
    text
}

/// Summarises offsets and lengths, as `8.0 KiB in 1 range`.
#[must_use]
pub fn amount(ranges: &[(u64, u64)]) -> String {
    let total: u64 = ranges.iter().map(|(_, length)| length).sum();
    match ranges.len() {
        1 => say!("{size} in 1 range", size = bytes(total)),
        count => say!("{size} in {count} ranges", size = bytes(total), count),
    }
}

/// The replicas that differ from the majority, unless they have another problem.
#[must_use]
pub fn outvoted_replicas(volume: &VolumeStatus) -> Vec<ServerName> {
    let is_outvoted = |copy: &&CopyStatus| copy.here.as_ref().is_some_and(|here| here.problem == IS_OUTVOTED);
    volume.copies.iter().filter(is_outvoted).map(|copy| copy.server.clone()).collect()
}

/// The remedy for replicas that differ, with the complete command for each choice.
#[must_use]
pub fn repair_advice(volume: &VolumeStatus) -> String {
    let name = &volume.name;
    let command =
        |copy: &CopyStatus| format!("`tasuki mirror verify {name} --repair --from {}`", copy.server);
    let outvoted = outvoted_replicas(volume);
    // A replica that is silent, or that has another problem, may be outvoted too.
    let is_in_majority = |copy: &&CopyStatus| {
        volume.good.contains(&copy.server) && copy.here.as_ref().is_some_and(|here| here.problem.is_empty())
    };
    if let [wrong] = &outvoted[..]
        && let Some(right) = volume.copies.iter().find(is_in_majority)
    {
        let restart = if volume.owner.as_ref() == Some(wrong) {
            format!(", and restart {}, which may have cached the corrupt data", volume.group)
        } else {
            String::new()
        };
        return format!(
            "The replica on {wrong} differs from the majority, so it is probably wrong. But a resync may have copied a corrupt \
             block to two replicas, so check the files that `tasuki mirror differences {name}` lists. Then repair it with {}{restart}",
            command(right)
        );
    }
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
