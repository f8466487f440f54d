//! Tests of key rotation and certificate renewal without downtime.

use super::*;

/// kiki and lala, with new keys that kiki has generated and lala has installed.
fn renewed(data: &TempDir) -> [(std::path::PathBuf, Identity); 2] {
    let (kiki, lala) = (data.path().join("kiki"), data.path().join("lala"));
    let founder = found(&kiki);
    let joined = join(&founder, &lala, "lala");
    let made = founder.make_keys(&[]).unwrap();
    let authority = made.authority();
    founder.keep_keys(&kiki, made).unwrap();
    let (name, key) = ("lala".into(), joined.public_key().unwrap());
    let offer = founder.offer_keys(&authority, &name, &[], &key).unwrap().unwrap();
    joined.take_keys(&lala, offer).unwrap();
    [(kiki, founder), (lala, joined)]
}

#[test]
fn members_in_neighbouring_stages_know_each_other() {
    use tasuki_core::registry::keys::Stage;
    let data = TempDir::new().unwrap();
    let [(kiki, founder), (lala, joined)] = renewed(&data);
    let old = founder.ca_fingerprint();
    // A stolen copy of lala's old keys.
    let stolen = with(&joined, |_| {});
    let is_trusted = || {
        let sealed = stolen.link_keys().sign(b"beat");
        (founder.judges(&stolen).is_ok(), founder.link_keys().have_signed(b"beat", sealed.as_ref()))
    };
    let all_is_well = || {
        assert_eq!(founder.judges(&joined).unwrap(), Caller::Server("lala".into()));
        assert_eq!(joined.judges(&founder).unwrap(), Caller::Server("kiki".into()));
        let sealed = founder.link_keys().sign(b"beat");
        assert!(joined.link_keys().have_signed(b"beat", sealed.as_ref()));
        let sealed = joined.link_keys().sign(b"beat");
        assert!(founder.link_keys().have_signed(b"beat", sealed.as_ref()));
        let signed = founder.sign(b"profile").unwrap();
        joined.verify(b"profile", &signed).unwrap();
        // The state survives a restart.
        assert_eq!(Identity::load(&kiki).unwrap().known_keys(), founder.known_keys());
        assert_eq!(Identity::load(&lala).unwrap().known_keys(), joined.known_keys());
    };
    all_is_well();
    for stage in [Stage::Known, Stage::Shown, Stage::Alone] {
        assert_eq!(is_trusted(), (true, true), "some may need them still");
        founder.go_on_with_keys(&kiki, stage).unwrap();
        all_is_well();
        joined.go_on_with_keys(&lala, stage).unwrap();
        all_is_well();
    }
    assert_eq!(is_trusted(), (false, false));
    assert_ne!(founder.ca_fingerprint(), old);
    assert_eq!(founder.known_keys().second, None);
    let admin = fs::read_to_string(identity_folder(&kiki).join("admin.pem")).unwrap();
    let chain = pki::certificates(&admin).unwrap();
    assert_eq!(pki::fingerprint(&chain[1]), founder.ca_fingerprint(), "the administrator's goes on");
}

#[test]
fn a_member_gets_the_keys_of_its_role() {
    use tasuki_core::config::Role;
    let data = TempDir::new().unwrap();
    let [(_, founder), _] = renewed(&data);
    let gets = |role: Role| {
        let (name, data) = (ServerName::new("ruru"), TempDir::new().unwrap());
        let request = KeyRequest::new(data.path(), &name).unwrap();
        let key = request.public_key();
        let welcome = founder.issue_server(&name, RaftId(3), &[], &key, Incarnation(0)).unwrap();
        let joined = request.store(welcome.for_role(role).unwrap(), &founder.new_token().unwrap()).unwrap();
        assert_eq!(founder.judges(&joined).unwrap(), Caller::Server(name));
        let sealed = joined.link_keys().sign(b"beat");
        let lets_in = joined.new_token().is_ok() && !joined.active_pki().ca_key.is_empty();
        (lets_in, founder.link_keys().have_signed(b"beat", sealed.as_ref()))
    };
    assert_eq!(gets(Role::Server), (true, true));
    assert_eq!(gets(Role::Voter { port: 1 }), (false, true));
    assert_eq!(gets(Role::Register { port: 1 }), (false, false));
}

#[test]
fn a_server_joining_during_rotation_has_both_keys() {
    use tasuki_core::registry::keys::Stage;
    let data = TempDir::new().unwrap();
    let [(kiki, founder), _] = renewed(&data);
    for (stage, name) in [(Stage::Taken, "mimi"), (Stage::Shown, "momo")] {
        founder.go_on_with_keys(&kiki, stage).unwrap();
        let dir = data.path().join(name);
        let joined = join(&founder, &dir, name);
        assert_eq!(joined.known_keys(), founder.known_keys());
        assert_eq!(Identity::load(&dir).unwrap().known_keys(), founder.known_keys());
    }
}

#[test]
fn a_crash_while_the_old_keys_are_replaced_leaves_the_new_ones() {
    use tasuki_core::registry::keys::Stage;
    let data = TempDir::new().unwrap();
    let [(kiki, founder), _] = renewed(&data);
    let dir = identity_folder(&kiki);
    let old = fs::read(dir.join("ca.pem")).unwrap();
    founder.go_on_with_keys(&kiki, Stage::Shown).unwrap();
    let second = fs::read_to_string(dir.join("second.json")).unwrap();
    founder.go_on_with_keys(&kiki, Stage::Alone).unwrap();
    assert!(!dir.join("second.json").exists());
    // Only some of the files had been written.
    fs::write(dir.join("ca.pem"), old).unwrap();
    let second = second.replace("\"shown\"", "\"alone\"");
    fs::write(dir.join("second.json"), second).unwrap();
    fs::set_permissions(dir.join("second.json"), fs::Permissions::from_mode(0o600)).unwrap();
    assert_eq!(Identity::load(&kiki).unwrap().known_keys(), founder.known_keys());
    assert!(!dir.join("second.json").exists());
}

/// The same member with a certificate that expires at `end`.
fn until(authority: &Identity, member: &Identity, end: Option<WallTime>) -> Identity {
    let (name, key) = (member.server(), member.public_key().unwrap());
    let (cluster, lineage) = (authority.cluster(), authority.lineage());
    let server_pem = authority.active_pki().issue_server(cluster, lineage, name, &[], &key, end).unwrap();
    with(member, |pki| pki.server_pem = server_pem)
}

#[test]
fn a_certificate_reports_its_expiry() {
    let data = TempDir::new().unwrap();
    let founder = found(data.path());
    let year = pki::expiry_after(Duration::from_secs(365 * 86_400));
    assert!(founder.ends().unwrap().0.abs_diff(year.0) < 60_000, "{}", founder.ends().unwrap());
    let expiry_text = |date: WallTime| until(&founder, &founder, Some(date)).ends().unwrap().to_string();
    for (year, month, day) in [(1999, 12, 31), (2027, 2, 28), (2049, 12, 31), (2050, 1, 1)] {
        let date = WallTime::of_date(year, month, day);
        // Years before 2000 also have two digits, and are read as 20xx: no member's certificate expires
        // earlier.
        let expected = if year < 2000 { WallTime::of_date(year + 100, month, day) } else { date };
        assert_eq!(expiry_text(date), expected.to_string());
    }
    assert_eq!(until(&founder, &founder, None).ends().unwrap().date(), "9999-12-31");
}

#[tokio::test]
async fn expiry_is_ignored_between_members_and_enforced_for_others() {
    let data = TempDir::new().unwrap();
    let kiki = found(&data.path().join("kiki"));
    let lala = join(&kiki, &data.path().join("lala"), "lala");
    let long_ago = Some(WallTime::of_date(2001, 1, 1));
    let (ended, caller) = (until(&kiki, &kiki, long_ago), until(&kiki, &lala, long_ago));
    assert_eq!(kiki.judges(&caller).unwrap(), Caller::Server("lala".into()));
    let address = serve(&ended).await;
    let ask = async |endpoint: tonic::transport::Endpoint| {
        let channel = endpoint.connect().await.map_err(|error| explain_tls(&error).unwrap_or_default())?;
        let mut health = tonic_health::pb::health_client::HealthClient::new(channel);
        let request = tonic_health::pb::HealthCheckRequest::default();
        health.check(request).await.map(drop).map_err(|error| error.to_string())
    };
    ask(caller.way_to(&"kiki".into(), address, TIMEOUT).unwrap()).await.unwrap();
    // A joining server has neither a reliable clock nor a registry.
    let token = kiki.new_token().unwrap();
    let authority = verify_authority(address, &token, TIMEOUT).await.unwrap();
    let endpoint = tonic::transport::Endpoint::from_shared(format!("https://{address}")).unwrap();
    ask(authority.way(endpoint.clone()).unwrap()).await.unwrap();
    let by_the_calendar = endpoint.tls_config(caller.client_tls(&"kiki".into())).unwrap();
    let why = ask(by_the_calendar).await.unwrap_err();
    assert!(why.contains("has expired by this machine's clock"), "{why}");
}

#[tokio::test]
async fn a_key_that_was_given_up_answers_no_member() {
    use tasuki_core::{
        ids::Revision,
        registry::{
            Author, Item, State,
            access::{Access, Revocation},
        },
    };
    let data = TempDir::new().unwrap();
    let kiki = found(&data.path().join("kiki"));
    let lala = join(&kiki, &data.path().join("lala"), "lala");
    let address = serve(&kiki).await;
    let by = Author::Server("kiki".into());
    let revoked = Revocation { whose: None, at: WallTime(1), by };
    let value = Access { revoked: [(kiki.key().unwrap(), revoked)].into(), ..Access::default() };
    let (created, modified, at) = (Revision(1), Revision(1), WallTime(1));
    let state = State { access: Some(Item { value, created, modified, at }), ..State::default() };
    lala.way_to(&"kiki".into(), address, TIMEOUT).unwrap().connect().await.unwrap();
    lala.follow(watch::channel(Arc::new(state)).1);
    let error = lala.way_to(&"kiki".into(), address, TIMEOUT).unwrap().connect().await.unwrap_err();
    let why = explain_tls(&error).unwrap();
    assert!(why.contains("its key was revoked"), "{why}");
}

/// Whether a client that tries to resume its first TLS session succeeds.
async fn resumption_succeeds(server: Arc<tokio_rustls::rustls::ServerConfig>, lala: &Identity) -> bool {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio_rustls::{TlsAcceptor, TlsConnector, rustls};
    let mut authorities = rustls::RootCertStore::empty();
    authorities.add(pki::certificates(&lala.ca_pem()).unwrap().remove(0)).unwrap();
    let used = lala.active_pki();
    let key = rustls::pki_types::pem::PemObject::from_pem_slice(used.server_key.as_bytes()).unwrap();
    let client = rustls::ClientConfig::builder_with_provider(crate::tls::provider().into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(authorities)
        .with_client_auth_cert(pki::certificates(&used.server_pem).unwrap(), key)
        .unwrap();
    let client = TlsConnector::from(Arc::new(client));
    let mut kinds = Vec::new();
    for _ in 0..2 {
        let (here, there) = tokio::io::duplex(1 << 16);
        let answering = async {
            let mut stream = TlsAcceptor::from(server.clone()).accept(there).await.unwrap();
            stream.write_all(b"hello").await.unwrap();
            stream.read_u8().await.unwrap()
        };
        let asking = async {
            let name = server_domain(&"kiki".into()).try_into().unwrap();
            let mut stream = client.connect(name, here).await.unwrap();
            // The session ticket arrives after the handshake.
            stream.read_exact(&mut [0; 5]).await.unwrap();
            stream.write_all(b"!").await.unwrap();
            stream.flush().await.unwrap();
            kinds.push(stream.get_ref().1.handshake_kind().unwrap());
        };
        tokio::join!(answering, asking);
    }
    assert_eq!(kinds[0], rustls::HandshakeKind::Full);
    kinds[1] == rustls::HandshakeKind::Resumed
}

#[tokio::test]
async fn no_session_goes_on_where_certificates_are_shown() {
    let data = TempDir::new().unwrap();
    let kiki = found(&data.path().join("kiki"));
    let lala = join(&kiki, &data.path().join("lala"), "lala");
    assert!(!resumption_succeeds(kiki.server_tls(), &lala).await, "calls");
    assert!(!resumption_succeeds(kiki.export_tls(RevocationCheck::default()), &lala).await, "exports");
    // Browsers present no certificate, so they may resume: each request is authenticated separately.
    assert!(resumption_succeeds(kiki.web_tls(), &lala).await, "this client does not even try");
}

#[test]
fn a_member_goes_on_with_its_next_key() {
    let data = TempDir::new().unwrap();
    // Also while the cluster has two CAs.
    let [(_, founder), (lala, joined)] = renewed(&data);
    let before = joined.key().unwrap();
    let mut changes = joined.key_changes();
    let next = NextKey::new().unwrap();
    let certificates = founder.certify(&"lala".into(), &[], &next.public_key()).unwrap();
    assert_eq!(certificates.len(), 2);
    joined.take_certificates(&lala, &next, certificates.clone()).unwrap();
    assert!(changes.have_changed());
    assert_eq!(joined.key(), Some(key_sent(&next.public_key())));
    assert_ne!(joined.key().unwrap(), before);
    assert_eq!(founder.judges(&joined).unwrap(), Caller::Server("lala".into()));
    let read = Identity::load(&lala).unwrap();
    assert_eq!((read.key(), read.known_keys()), (joined.key(), joined.known_keys()));
    read.go_on_with_keys(&lala, tasuki_core::registry::keys::Stage::Shown).unwrap();
    assert_eq!(read.key(), joined.key(), "of both authorities");

    // The same key with a later expiry.
    let longer = founder.certify(&"lala".into(), &[], &joined.public_key().unwrap()).unwrap();
    joined.take_certificates(&lala, &NextKey::new().unwrap(), longer).unwrap();
    assert_eq!(joined.key(), read.key());
    // Another member's certificates, and certificates from only one of the two CAs.
    let others = founder.certify(&"mimi".into(), &[], &next.public_key()).unwrap();
    assert!(joined.take_certificates(&lala, &next, others).is_err());
    assert!(joined.take_certificates(&lala, &next, certificates[..1].to_vec()).is_err());
    assert_eq!(Identity::load(&lala).unwrap().key(), read.key());
}

#[test]
fn a_crash_while_a_member_changes_its_key_leaves_the_next_one() {
    let data = TempDir::new().unwrap();
    let founder = found(data.path());
    let dir = identity_folder(data.path());
    let old = ["server.pem", "server.key"].map(|name| (name, fs::read(dir.join(name)).unwrap()));
    let next = NextKey::new().unwrap();
    let certificates = founder.certify(&"kiki".into(), &[], &next.public_key()).unwrap();
    founder.take_certificates(data.path(), &next, certificates.clone()).unwrap();
    let kept = serde_json::json!({
        "server_key": fs::read_to_string(dir.join("server.key")).unwrap(), "certificates": certificates,
    });
    for (name, content) in old {
        // One of them had been written, or none.
        fs::write(dir.join(name), content).unwrap();
        fs::write(dir.join("renewed.json"), kept.to_string()).unwrap();
        fs::set_permissions(dir.join("renewed.json"), fs::Permissions::from_mode(0o600)).unwrap();
        assert_eq!(Identity::load(data.path()).unwrap().key(), founder.key());
        assert!(!dir.join("renewed.json").exists());
    }
}
