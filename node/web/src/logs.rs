//! `/logs`: the archive of `tasuki log collect` as a download, compressed while it streams.

use std::io;

use axum::{
    body::Body,
    http::{HeaderValue, Response, StatusCode, header},
};
use bytes::Bytes;
use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use tasuki_app::{
    App, AppError, Caller,
    support_bundle::{
        BundleChunk, CollectRequest,
        archive::{Archive, name_of},
    },
    wall_now,
};
use tasuki_core::time::WallTime;

use super::build_response;

/// The period that the archive covers, in milliseconds.
const ARCHIVE_PERIOD_MS: u64 = 24 * 3600 * 1000;

/// The last day's logs of all servers.
pub fn archive(app: &App, by: &Caller) -> Result<Response<Body>, AppError> {
    let now = wall_now();
    let wanted = CollectRequest {
        since: WallTime(now.0.saturating_sub(ARCHIVE_PERIOD_MS)),
        ..CollectRequest::default()
    };
    let pieces = app.log_collect(by, wanted)?;
    let cluster = app.applied().settings.as_ref().map_or_else(String::new, |known| known.value.name.clone());
    let mut response = build_response(
        StatusCode::OK,
        "application/gzip",
        Body::from_stream(archive_stream(pieces, Archive::new(Vec::new(), now))),
    );
    if let Ok(name) = HeaderValue::from_str(&format!("attachment; filename=\"{}\"", name_of(&cluster, now))) {
        response.headers_mut().insert(header::CONTENT_DISPOSITION, name);
    }
    Ok(response)
}

fn archive_stream(
    pieces: BoxStream<'static, BundleChunk>,
    archive: Archive<Vec<u8>>,
) -> impl futures::Stream<Item = io::Result<Bytes>> {
    stream::unfold(Some((pieces, archive)), |going| async move {
        let (mut pieces, mut archive) = going?;
        loop {
            let Some(BundleChunk { server, file, data }) = pieces.next().await else {
                return Some((archive.finish().map(Bytes::from), None));
            };
            if let Err(error) = archive.add(server.as_str(), &file, &data) {
                return Some((Err(error), None));
            }
            let ready = std::mem::take(archive.writer());
            if !ready.is_empty() {
                return Some((Ok(ready.into()), Some((pieces, archive))));
            }
        }
    })
}
