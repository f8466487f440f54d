//! The standalone builder, `tasuki config build`: listens on loopback and writes a configuration file and its
//! scripts. A random token in the URL is the only access control.

use std::{
    fs,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    time::Duration,
};

use axum::{
    body::Body,
    http::{Method, Request, Response, StatusCode, request::Parts as Head},
};
use futures::future::BoxFuture;
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto::Builder,
};
use maud::{Markup, html};
use tasuki_app::{AppError, types::AttributeView};
use tasuki_config::{Loaded, form::FormDocument};
use tasuki_core::ids::TypeName;
use tokio::net::TcpListener;

use super::{
    LARGEST_FORM,
    agents::Agents,
    as_download, asset,
    draft::{ButtonAction, Draft},
    form::View,
    notes::{self, Note},
    scripts,
    steps::Step,
};
use crate::{
    ICON, SCRIPT,
    language::{self, t},
    page::{Badge, frame},
    rejection_response, requests, static_file, with_security_headers,
};

/// The file names to look for in a directory. A new file gets the last one.
const CONFIG_FILE_NAMES: [&str; 3] = ["clp.conf", "clf.conf", "cluster.toml"];
/// The timeout for reading request headers.
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_FILE_BYTES: u64 = 256 << 10;

/// Asks a local OCF agent for its parameters.
pub type DescribeAgent = fn(TypeName) -> BoxFuture<'static, Result<Vec<AttributeView>, String>>;

/// The file being edited, and the token in its URL.
pub struct StandaloneBuilder {
    describe: DescribeAgent,
    path: PathBuf,
    token: String,
}

impl StandaloneBuilder {
    /// Edits the file `path`, or the configuration in the directory `path`. Neither has to exist yet.
    ///
    /// # Errors
    /// If the file exists but is too large or cannot be read as text.
    pub fn new(path: &Path) -> Result<Self, AppError> {
        let is_file = path.is_file() || path.extension().is_some_and(|end| end == "toml" || end == "conf");
        let path = match is_file {
            true => path.to_owned(),
            false => {
                let found = CONFIG_FILE_NAMES.iter().map(|name| path.join(name)).find(|file| file.is_file());
                found.unwrap_or_else(|| path.join("cluster.toml"))
            }
        };
        let path = std::path::absolute(&path).unwrap_or(path);
        let describe: DescribeAgent = |_| Box::pin(async { Err("agents cannot be queried here".to_owned()) });
        let alone = Self { describe, path, token: format!("{:032x}", rand::random::<u128>()) };
        alone.read_text()?;
        Ok(alone)
    }

    /// Gives the form a field for each parameter of an OCF agent.
    #[must_use]
    pub fn with_agents(self, describe: DescribeAgent) -> Self {
        Self { describe, ..self }
    }

    pub fn file(&self) -> &Path {
        &self.path
    }

    /// Listens on loopback, and returns the URL. Port 0 picks a free port.
    ///
    /// # Errors
    /// If the port cannot be bound.
    pub async fn listen(&self, port: u16) -> Result<(TcpListener, String), AppError> {
        let busy = |error| AppError::Failed(format!("cannot listen on local port {port}: {error}"));
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.map_err(busy)?;
        let address = listener.local_addr().map_err(busy)?;
        Ok((listener, format!("http://{address}/{}", self.token)))
    }

    /// Serves until the process exits.
    pub fn serve(self, listener: TcpListener) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let alone = std::sync::Arc::new(self);
            loop {
                let Ok((stream, _)) = listener.accept().await else {
                    // Usually too many open files, which is transient.
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    continue;
                };
                let alone = alone.clone();
                let answering = hyper_util::service::TowerToHyperService::new(tower::service_fn(
                    move |request| {
                        let alone = alone.clone();
                        async move { Ok::<_, !>(with_security_headers(alone.handle_request(request).await, "")) }
                    },
                ));
                tokio::spawn(async move {
                    let mut builder = Builder::new(TokioExecutor::new());
                    builder.http1().timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT);
                    // A connection error has no recipient.
                    let _ = builder.serve_connection(TokioIo::new(stream), answering).await;
                });
            }
        })
    }

    async fn handle_request<B>(&self, request: Request<B>) -> Response<Body>
    where
        B: axum::body::HttpBody<Data = bytes::Bytes> + Send + 'static,
        B::Error: Into<axum::BoxError>,
    {
        let (head, body) = request.into_parts();
        language::serve(&head, self.route(&head, Body::new(body))).await
    }

    async fn route(&self, head: &Head, body: Body) -> Response<Body> {
        // Guards against DNS rebinding.
        if let Err(refused) =
            requests::check_host(requests::host(&head.uri, &head.headers).as_deref(), |_| false)
        {
            return rejection_response(refused);
        }
        let segments = requests::segments(head.uri.path());
        let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
        match (&head.method, &segments[..]) {
            (&Method::GET | &Method::HEAD, ["icon.svg"]) => static_file("image/svg+xml", ICON),
            (&Method::GET | &Method::HEAD, ["live.js"]) => {
                static_file("text/javascript; charset=utf-8", SCRIPT)
            }
            (&Method::GET | &Method::HEAD, [token]) if *token == self.token => match self.read_text() {
                Ok(text) => {
                    self.render_page(
                        Draft::new(
                            if text.is_empty() { "[cluster]\n".to_owned() } else { text.clone() },
                            super::digest(&text),
                        ),
                        html! {},
                    )
                    .await
                }
                Err(error) => {
                    rejection_response(requests::HttpRejection(StatusCode::CONFLICT, error.to_string()))
                }
            },
            (&Method::POST, [token]) if *token == self.token => {
                match requests::text(head, body, LARGEST_FORM).await {
                    Ok(text) => self.handle_draft(Draft::read(requests::pairs(&text), true)).await,
                    Err(refused) => rejection_response(refused),
                }
            }
            (&Method::GET | &Method::HEAD, [name @ ("build.css" | "build.js")]) => asset(name),
            _ => {
                let text = t!("Open the link that \"tasuki config build\" has printed.").to_owned();
                rejection_response(requests::HttpRejection(StatusCode::NOT_FOUND, text))
            }
        }
    }

    async fn handle_draft(&self, mut draft: Draft) -> Response<Body> {
        match draft.wish {
            ButtonAction::Take => return as_download(&draft.text),
            ButtonAction::Stay => return self.render_page(draft, html! {}).await,
            ButtonAction::Finish => {}
        }
        (draft.step, draft.service) = (Step::Finish, None);
        let notice = match self.save(&mut draft) {
            Ok(files) => html! {
                div role="status" {
                    p { (Badge::Good.says(t!("Saved:"))) }
                    ul { @for file in &files { li { code { (file) } } } }
                }
            },
            Err(why) => html! { p.changed role="alert" { (Badge::Bad.says(why)) } },
        };
        self.render_page(draft, notice).await
    }

    fn directory(&self) -> &Path {
        self.path.parent().unwrap_or(Path::new("/"))
    }

    /// The file's content; empty if it does not exist.
    fn read_text(&self) -> Result<String, AppError> {
        let fault = |why: String| AppError::File(format!("{}: {why}", self.path.display()));
        match fs::metadata(&self.path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(String::new()),
            Ok(meta) if meta.len() > MAX_FILE_BYTES => {
                return Err(fault(format!("the file is too large for the builder ({} bytes)", meta.len())));
            }
            _ => {}
        }
        tasuki_app::input::read_text(&self.path, tasuki_app::input::MAX_CONFIG_MIB)
            .map_err(|error| fault(error.to_string()))
    }

    /// Writes the file and the changed scripts, and returns their paths.
    fn save(&self, draft: &mut Draft) -> Result<Vec<String>, String> {
        let old = self.read_text().map_err(|error| error.to_string())?;
        let seen = super::digest(&old);
        if seen != draft.seen && !same_lines(&old, &draft.text) {
            draft.seen = seen;
            return Err(t!(
                "{file} has changed on disk since you opened it. Nothing was saved; save again to overwrite it.",
                file = self.path.display()
            ));
        }
        let mut saved = Vec::new();
        for (path, text) in &draft.scripts {
            if scripts::read(self.directory(), path).as_ref() == Some(text) {
                continue;
            }
            let file = self.directory().join(path);
            scripts::write(&file, text, 0o755).map_err(|error| format!("{}: {error}", file.display()))?;
            saved.push(file.display().to_string());
        }
        // Preserves the line endings.
        let text = if old.contains("\r\n") { draft.text.replace('\n', "\r\n") } else { draft.text.clone() };
        // The file may contain passwords.
        scripts::write(&self.path, &text, 0o600)
            .map_err(|error| format!("{}: {error}", self.path.display()))?;
        draft.scripts.clear();
        draft.is_saved = true;
        draft.seen = super::digest(&text);
        saved.insert(0, self.path.display().to_string());
        Ok(saved)
    }

    async fn render_page(&self, draft: Draft, notice: Markup) -> Response<Body> {
        let agents = Agents::of(&draft.text, self.describe).await;
        let (mut notes, loaded) = notes::read(&draft.text);
        notes.extend(
            FormDocument::read(&draft.text).map(|written| agents.notes(&written)).unwrap_or_default(),
        );
        let finish = if draft.step == Step::Finish {
            notes.extend(
                loaded
                    .as_ref()
                    .map(|loaded| self.missing_script_warnings(&draft, loaded))
                    .unwrap_or_default(),
            );
            self.finish_step(loaded.is_some())
        } else {
            html! {}
        };
        let (to, file) = (format!("/{}", self.token), self.path.display().to_string());
        let view = View {
            draft: &draft,
            notes,
            loaded: loaded.as_ref(),
            to: &to,
            user: &file,
            folder: Some(self.directory()),
            agents: &agents,
            said: notice,
            finish,
        };
        let body = html! {
            header { span.cluster { "Tasuki" } span { code { (self.path.display()) } } }
            main { h1 { (t!("Build a configuration")) } (view.markup()) }
        };
        super::super::html_response(StatusCode::OK, frame(t!("Build a configuration · Tasuki"), body))
    }

    /// Reports missing scripts, as warnings only: they may exist on the servers.
    fn missing_script_warnings(&self, draft: &Draft, loaded: &Loaded) -> Vec<Note> {
        let errors = loaded.check_scripts(self.directory()).err();
        let written = FormDocument::read(&draft.text);
        let problems = errors.iter().flat_map(|errors| errors.problems());
        let notes = problems.map(|problem| Note { warning: true, ..Note::of(problem, written.as_ref()) });
        // Ignores scripts that will be saved with the file.
        notes.filter(|note| draft.scripts.keys().all(|path| !note.text.contains(path.as_str()))).collect()
    }

    fn finish_step(&self, is_right: bool) -> Markup {
        let file = self.path.display();
        html! {
            @if is_right {
                p { (t!("Save the file, then run on a server:")) }
                pre { code {
                    "tasuki config check " (file)
                    "\ntasuki cluster init --config " (file) " --server NAME   # " (t!("a new cluster"))
                    "\ntasuki config push " (file) "   # " (t!("a running cluster"))
                } }
            } @else {
                p { (Badge::Bad.says(t!("The configuration has errors. They are shown below the file and at their fields."))) " " (t!("You can still save it and continue later.")) }
            }
            p { button.go name="go" value="finish" { (t!("Save {file}", file)) } }
        }
    }
}

/// Whether two texts are equal apart from line endings.
fn same_lines(one: &str, other: &str) -> bool {
    one.lines().eq(other.lines())
}

// Former names.
#[doc(hidden)]
pub use self::StandaloneBuilder as Alone;

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn sent(alone: &StandaloneBuilder, text: &str, seen: &str, more: &[(&str, &str)]) -> Draft {
        let own = [("file", text), ("seen", seen), ("go", "finish")];
        let typed = own.iter().chain(more).map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let mut draft = Draft::read(typed.collect(), true);
        let saved = alone.save(&mut draft);
        draft.waiting =
            vec![(saved.is_ok().to_string(), saved.map_or_else(|why| why, |files| files.join(" ")))];
        draft
    }

    #[test]
    fn a_directory_gets_its_file_and_scripts_and_no_change_is_lost() {
        let dir = tempfile::tempdir().unwrap();
        let alone = StandaloneBuilder::new(dir.path()).unwrap();
        assert_eq!(alone.file(), dir.path().join("cluster.toml"));
        let first =
            sent(&alone, "[cluster]\n", &super::super::digest(""), &[("script scripts/a.sh", "#!/bin/sh\n")]);
        assert_eq!(first.waiting[0].0, "true", "{first:?}");
        assert_eq!(fs::read_to_string(dir.path().join("scripts/a.sh")).unwrap(), "#!/bin/sh\n");
        // Another program rewrites it, with other line endings.
        fs::write(alone.file(), "[cluster]\r\nname = \"x\"\r\n").unwrap();
        let refused = sent(&alone, "[cluster]\nname = \"y\"\n", &first.seen, &[]);
        assert!(refused.waiting[0].1.contains("changed on disk"), "{refused:?}");
        let again = sent(&alone, "[cluster]\nname = \"y\"\n", &refused.seen, &[]);
        assert_eq!(again.waiting[0].0, "true");
        assert_eq!(fs::read_to_string(alone.file()).unwrap(), "[cluster]\r\nname = \"y\"\r\n");
        let clp = dir.path().join("clp.conf");
        fs::write(&clp, "").unwrap();
        assert_eq!(StandaloneBuilder::new(dir.path()).unwrap().file(), clp);
    }

    #[tokio::test]
    async fn only_who_has_the_word_is_let_in() {
        let dir = tempfile::tempdir().unwrap();
        let alone = StandaloneBuilder::new(dir.path()).unwrap();
        let ask = |path: String, host: &'static str| {
            let request = Request::get(path).header("host", host).body(Body::empty()).unwrap();
            alone.handle_request(request)
        };
        let right = format!("/{}", alone.token);
        assert_eq!(ask(right.clone(), "127.0.0.1:1").await.status(), StatusCode::OK);
        assert_eq!(ask("/".to_owned(), "127.0.0.1:1").await.status(), StatusCode::NOT_FOUND);
        assert_eq!(ask(right, "example.com").await.status(), StatusCode::MISDIRECTED_REQUEST);
    }
}
