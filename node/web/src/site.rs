//! Starts a server's web manager, with its public URL, its certificate and its files.

use std::{
    collections::BTreeSet,
    env,
    path::{Path, PathBuf},
    sync::Arc,
};

use tasuki_app::{App, wall_now, web::LoginLinks};
use tasuki_core::{config::ClusterConfig, ids::ServerName};
use tasuki_identity::{CertificateFiles, Identity, WebCertificate};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::{Web, WebSettings, requests::name_of, serve, settings::parse_url};

const URL_VARIABLE: &str = "TASUKI_WEB_URL";
/// The variables for the operator's certificate chain and key, with their defaults.
const CERTIFICATE_PATHS: [(&str, &str); 2] = [
    ("TASUKI_WEB_CERTIFICATE", "/etc/tasuki/web-manager.pem"),
    ("TASUKI_WEB_KEY", "/etc/tasuki/web-manager.key"),
];

/// The optional surroundings of a web manager.
#[derive(Default)]
pub struct Site {
    /// The data directory. Without one, log-outs are lost at a restart unless the registry has them.
    pub(super) data: Option<PathBuf>,
    /// The public URL's host and port, as in a browser's `Origin`.
    pub(super) public_host: Option<String>,
    renewal: Option<Arc<Renewal>>,
}

impl Site {
    /// `url` is the value of `TASUKI_WEB_URL`, which may be empty.
    ///
    /// # Errors
    /// If the URL is invalid.
    pub fn new(data: &Path, url: &str) -> Result<Self, String> {
        let invalid = || {
            format!(
                "{URL_VARIABLE}: {url:?} is invalid; use https://HOST or https://HOST:PORT, without a path"
            )
        };
        let public_host = (!url.is_empty()).then(|| parse_url(url).ok_or_else(invalid)).transpose()?;
        Ok(Self { data: Some(data.to_owned()), public_host, ..Self::default() })
    }

    pub(super) async fn refresh_certificate(&self) {
        if let Some(renewal) = self.renewal.clone() {
            // It fails only while the runtime shuts down.
            let _ = tokio::task::spawn_blocking(move || renewal.refresh()).await;
        }
    }

    pub(super) fn certificate_problem(&self) -> Option<String> {
        self.renewal.as_ref()?.certificate.problem()
    }
}

/// Starts the web manager on `runtime`, unless it is disabled on this server. Returns the service layer that issues
/// its login links.
pub fn start(
    app: App,
    identity: &Identity,
    data: &Path,
    config: &ClusterConfig,
    runtime: &Handle,
    shutdown: &CancellationToken,
) -> App {
    let started = || {
        let Some(mut settings) = WebSettings::of_this_server()? else { return Ok(None) };
        let mut site = Site::new(data, env::var(URL_VARIABLE).unwrap_or_default().trim())?;
        settings.names.extend(site.public_host.as_deref().map(|host| name_of(host).to_owned()));
        let certificate = Arc::new(WebCertificate::new(identity.clone(), data, certificate_files()));
        let me = identity.server().clone();
        let renewal = Arc::new(Renewal {
            app: app.clone(),
            me,
            settings: settings.clone(),
            certificate: certificate.clone(),
        });
        site.renewal = Some(renewal.clone());
        let fingerprint = move || {
            renewal.refresh();
            renewal.certificate.fingerprint()
        };
        let public_url = site.public_host.as_ref().map(|host| format!("https://{host}"));
        let base_url = public_url.unwrap_or_else(|| settings.place(config, identity.server()));
        let links = Arc::new(LoginLinks::new(base_url, fingerprint).open(settings.always));
        let served = app.clone().with_web(links.clone());
        let web =
            Web::at(site, served.clone(), links, identity, settings).map_err(|error| error.to_string())?;
        drop(runtime.spawn(serve(web, certificate.tls(), shutdown.clone())));
        Ok::<_, String>(Some(served))
    };
    match started() {
        Ok(served) => served.unwrap_or(app),
        // An invalid setting must not stop the services.
        Err(why) => {
            tracing::error!("{why}; the web manager is disabled on this server");
            app
        }
    }
}

fn certificate_files() -> CertificateFiles {
    let given = |variable: &str| env::var_os(variable).filter(|path| !path.is_empty()).map(PathBuf::from);
    let [chain, key] =
        CERTIFICATE_PATHS.map(|(variable, default)| given(variable).unwrap_or_else(|| default.into()));
    CertificateFiles {
        chain,
        key,
        required: CERTIFICATE_PATHS.iter().any(|(variable, _)| given(variable).is_some()),
    }
}

/// Keeps the certificate valid for every address and name of this server's web manager.
struct Renewal {
    app: App,
    me: ServerName,
    settings: WebSettings,
    certificate: Arc<WebCertificate>,
}

impl Renewal {
    /// Blocks on the disk.
    fn refresh(&self) {
        let addresses = self.settings.listen_addresses(&self.app.applied(), &self.me);
        let mut names: BTreeSet<String> = addresses.iter().map(ToString::to_string).collect();
        names.extend(["localhost", "127.0.0.1", "::1", self.me.as_str()].map(str::to_lowercase));
        names.extend(self.settings.names.iter().cloned());
        if let Some(problem) = self.certificate.refresh(&names, wall_now()) {
            tracing::error!("{problem}");
        }
    }
}
