//! Agents that move an address by an API, which is a file here; and a health port that cannot be opened.

use std::{fs, net::TcpListener, path::Path};

use tasuki_actors::ports::ResourceRequest;
use tasuki_core::config::{ResourceKind, Value};

use crate::{
    Test,
    environment::{Server, order, run},
};

pub const TESTS: &[Test] = &[
    ("a_moved_address_is_read_back_and_dropped_without_a_call", life),
    ("a_moved_address_that_does_not_arrive_fails_the_start", never_arrives),
    ("a_health_port_that_another_program_holds_fails_the_start", port_in_use),
];

const ADDRESS: &str = "172.31.99.10";
/// A stand-in for the agent of this name. While the file `lost` exists, another server's call overtakes each start.
const MOCK: &str = r#"
cd "$OCF_RESKEY_cloud" || exit 1
printf '%s ' "$1" >> calls
case $1 in
start)
    ip address replace "$OCF_RESKEY_ip/32" dev d0
    if [ -e lost ]; then rm -f lost 2>/dev/null; else touch here; fi
    ;;
monitor) [ -e here ] || exit 7 ;;
esac
exit 0"#;

fn mock(start_timeout: &str) -> Option<(Server, ResourceRequest)> {
    if !Path::new("/usr/lib/ocf/resource.d").exists() {
        println!("skipped, because /usr/lib/ocf/resource.d does not exist: install resource-agents");
        return None;
    }
    let server = Server::new();
    server.agent("aws-vpc-move-ip", MOCK);
    let cloud = server.path("").display().to_string();
    let values =
        [("parameters.cloud", cloud.as_str()), ("parameters.ip", ADDRESS), ("start_timeout", start_timeout)];
    let request = order("ocf:test:aws-vpc-move-ip", &values);
    Some((server, request))
}

fn has_address() -> bool {
    run("ip", "-o address show").contains(ADDRESS)
}

fn life() {
    let Some((mut server, request)) = mock("60000 ms") else { return };
    fs::write(server.path("lost"), "").unwrap();
    assert!(!server.runs(&request));
    server.start(&request).unwrap();
    assert!(has_address());
    server.restart();
    assert!(server.runs(&request), "the next node finds it");
    server.stop(&request).unwrap();
    assert!(!has_address() && !server.runs(&request), "although the cloud still points here");
    assert_eq!(server.read("calls"), "start monitor start monitor ");

    // From its record alone, as the guard does it.
    server.start(&request).unwrap();
    server.clean(&request).unwrap();
    assert!(!has_address());
    assert_eq!(
        (server.running(), server.read("calls").as_str()),
        (0, "start monitor start monitor start monitor ")
    );
}

fn never_arrives() {
    let Some((server, request)) = mock("2000 ms") else { return };
    fs::create_dir(server.path("lost")).unwrap();
    let error = server.start(&request).unwrap_err().to_string();
    assert!(error.contains("TSK-1971"), "{error}");
    assert!(!has_address() && server.running() == 0 && !server.read("calls").contains("stop"));
}

fn port_in_use() {
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut request = order("health_port", &[]);
    let ResourceKind::Typed(typed) = &mut request.kind else { panic!() };
    typed.values.insert("port".to_owned(), Value::Integer(other.local_addr().unwrap().port().into()));
    let server = Server::new();
    let error = server.start(&request).unwrap_err().to_string();
    assert!(error.contains("TSK-1970") && error.contains("in use"), "{error}");
    assert_eq!(server.running(), 0);
}
