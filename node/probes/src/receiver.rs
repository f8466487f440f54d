//! `receiver`: prepares a delivery by [`mail`] or [`post`], and sends nothing. It is not a monitor type. The value `delivery`
//! names the probe, and the other values are that probe's.

use tasuki_core::monitor::{ProbeError, ProbeOutput, ProbeRequest};

use crate::{mail, post, rights::Rights, slots::BlockingSlots, table::ProbeType};

pub(crate) const PROBE: ProbeType = ProbeType {
    name: "receiver",
    doc: "the files of a receiver of notifications are usable",
    keys: &[],
    check: |_| Ok(()),
    // A delivery reads the certificates with these rights.
    rights: Rights::UNPRIVILEGED,
    run: |request, slots| Box::pin(prepare(request, slots)),
};

async fn prepare(request: ProbeRequest, slots: BlockingSlots) -> Result<ProbeOutput, ProbeError> {
    if request.what.text("delivery") == mail::PROBE.name {
        mail::prepare(&request, &slots).await?;
    } else {
        post::prepare(&request, &slots).await?;
    }
    Ok(ProbeOutput { code: 0, first_line: String::new() })
}
