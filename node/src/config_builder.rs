//! `tasuki config build`: serves the web manager's configuration builder on this machine, without a cluster.

use std::path::PathBuf;

use futures::future::LocalBoxFuture;
use serde_json::json;
use tasuki_agents::ocf_catalog::told_here;
use tasuki_app::AppError;
use tasuki_cli::output::Output;
use tasuki_web::builder::standalone::StandaloneBuilder;

/// Prints the link to the builder, and serves it until the program ends.
pub fn run(out: Output, file: PathBuf, port: u16) -> LocalBoxFuture<'static, Result<(), AppError>> {
    Box::pin(serve(out, file, port))
}

async fn serve(out: Output, file: PathBuf, port: u16) -> Result<(), AppError> {
    let alone =
        StandaloneBuilder::new(&file)?.with_agents(|name| Box::pin(async move { told_here(&name).await }));
    let (listener, link) = alone.listen(port).await?;
    let file = alone.file().display();
    out.say(&format!("Editing {file}. Open this link in a browser on this machine; press Ctrl+C to quit."));
    out.show(&json!({ "link": link, "file": alone.file() }), |_| link.clone())?;
    alone.serve(listener).await;
    Ok(())
}
