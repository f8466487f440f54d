//! The web manager's certificate.

use std::{collections::BTreeSet, sync::Arc};

use tasuki_core::{registry::keys::Stage, time::WallTime};
use tokio_rustls::{TlsAcceptor, TlsConnector, rustls};

use super::*;

fn now() -> WallTime {
    WallTime(UnixTime::now().as_secs() * 1000)
}

fn names(all: &[&str]) -> BTreeSet<String> {
    all.iter().map(|name| (*name).to_owned()).collect()
}

fn certificate_of(identity: &Identity, data: &Path) -> Arc<WebCertificate> {
    let files = CertificateFiles { chain: data.join("own.pem"), key: data.join("own.key"), required: false };
    Arc::new(WebCertificate::new(identity.clone(), data, files))
}

/// The certificate, if an ordinary client that trusts `ca_pem` accepts it for `name`.
async fn accepted(web: &Arc<WebCertificate>, ca_pem: &str, name: &str) -> Option<CertificateDer<'static>> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add_parsable_certificates(pki::certificates(ca_pem).unwrap());
    let acceptor = TlsAcceptor::from(web.clone().tls());
    let client = rustls::ClientConfig::builder_with_provider(crate::tls::provider().into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let (here, there) = tokio::io::duplex(1 << 16);
    let connecting = TlsConnector::from(Arc::new(client)).connect(name.to_owned().try_into().unwrap(), here);
    let (_server, client) = tokio::join!(acceptor.accept(there), connecting);
    Some(client.ok()?.get_ref().1.peer_certificates()?[0].clone())
}

#[tokio::test]
async fn it_has_the_web_managers_names_and_authenticates_no_member_or_operator() {
    let data = TempDir::new().unwrap();
    let kiki = found(data.path());
    let (web, lineage) = (certificate_of(&kiki, data.path()), format!("{}.lineage.tasuki", kiki.lineage()));
    let wanted = ["kiki", "10.1.0.80", "2001:db8::80", "cluster.example.com"];
    let reserved =
        ["lala.server.tasuki", "mimi.server.TASUKI", "mei.admin.operator.tasuki", lineage.as_str()];
    assert_eq!(web.refresh(&names(&[wanted, reserved].concat()), now()), None);
    for name in wanted {
        assert!(accepted(&web, &kiki.ca_pem(), name).await.is_some(), "{name}");
    }
    for name in reserved.into_iter().chain(["kiki.server.tasuki", "10.1.0.81"]) {
        assert!(accepted(&web, &kiki.ca_pem(), name).await.is_none(), "{name}");
    }
    let leaf = accepted(&web, &kiki.ca_pem(), "kiki").await.unwrap();
    assert_eq!(pki::fingerprint(&leaf), web.fingerprint());
    assert_ne!(pki::key_fingerprint(&leaf), kiki.key());
    assert!(
        kiki.keys.current_ring().check(&leaf, &[], UnixTime::now()).is_err(),
        "it is no client certificate"
    );
    assert!(caller_from_certificates(&[leaf], kiki.lineage()).is_err());
}

#[tokio::test]
async fn it_survives_a_restart_and_follows_names_time_and_the_authority() {
    let data = TempDir::new().unwrap();
    let kiki = found(data.path());
    let after_restart = |all: &[&str], at| {
        let web = certificate_of(&kiki, data.path());
        assert_eq!(web.refresh(&names(all), at), None);
        web
    };
    let first = after_restart(&["kiki"], now()).fingerprint();
    assert_eq!(after_restart(&["kiki"], now()).fingerprint(), first);
    assert_ne!(after_restart(&["kiki"], WallTime(now().0 + 300 * 86_400_000)).fingerprint(), first);
    let (web, old_ca) = (after_restart(&["kiki", "10.1.0.80"], now()), kiki.ca_pem());
    assert!(accepted(&web, &old_ca, "10.1.0.80").await.is_some());

    kiki.keep_keys(data.path(), kiki.make_keys(&[]).unwrap()).unwrap();
    kiki.go_on_with_keys(data.path(), Stage::Alone).unwrap();
    assert_eq!(web.refresh(&names(&["kiki", "10.1.0.80"]), now()), None);
    assert!(accepted(&web, &old_ca, "kiki").await.is_none());
    assert!(accepted(&web, &kiki.ca_pem(), "kiki").await.is_some());
}

#[tokio::test]
async fn an_own_certificate_is_reloaded_and_a_bad_one_is_explained() {
    let data = TempDir::new().unwrap();
    let kiki = found(data.path());
    let (web, own_names) = (certificate_of(&kiki, data.path()), names(&["kiki"]));
    let (chain_file, key_file) = (data.path().join("own.pem"), data.path().join("own.key"));
    let install = |chain: &str, key: &str, mode| {
        fs::write(&chain_file, chain).unwrap();
        fs::write(&key_file, key).unwrap();
        fs::set_permissions(&key_file, fs::Permissions::from_mode(mode)).unwrap();
        web.refresh(&own_names, now())
    };
    let generate = |last_year| {
        let key = rcgen::KeyPair::generate().unwrap();
        let mut params = rcgen::CertificateParams::new(["ha.example.com".to_owned()]).unwrap();
        params.not_after = rcgen::date_time_ymd(last_year, 1, 1);
        (params.self_signed(&key).unwrap().pem(), key.serialize_pem())
    };
    let ((first, first_key), (second, second_key), (old, old_key)) =
        (generate(4000), generate(4000), generate(2001));
    assert!(install("", "", 0o600).unwrap().contains("presents one from the cluster's CA"));
    assert!(accepted(&web, &kiki.ca_pem(), "kiki").await.is_some());
    assert_eq!(install(&first, &first_key, 0o640), None);
    for (chain, key, mode, why) in [
        (&second, &first_key, 0o600, "does not belong"),
        (&second_key, &second_key, 0o600, "no certificate"),
        (&second, &second, 0o600, "no unencrypted private key"),
        (&second, &second_key, 0o644, "every user can read"),
        (&old, &old_key, 0o600, "expired at 2001"),
    ] {
        let problem = install(chain, key, mode).unwrap();
        assert!(
            problem.starts_with("TSK-1935") && problem.contains(why) && problem.contains("own."),
            "{problem}"
        );
        assert_eq!(
            (web.refresh(&own_names, now()), web.problem()),
            (None, Some(problem)),
            "it is reported once"
        );
        assert!(accepted(&web, &first, "ha.example.com").await.is_some(), "{why}: the previous one stays");
    }
    assert_eq!((install(&second, &second_key, 0o600), web.problem()), (None, None));
    assert!(accepted(&web, &second, "ha.example.com").await.is_some());
    fs::remove_file(&chain_file).unwrap();
    fs::remove_file(&key_file).unwrap();
    assert_eq!(web.refresh(&own_names, now()), None);
    assert!(accepted(&web, &kiki.ca_pem(), "kiki").await.is_some());
}
