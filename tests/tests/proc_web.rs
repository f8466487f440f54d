//! The web manager in a real browser, on three servers: phone and desktop pages, confirmed actions, and the
//! loss of the server that served the page.

use std::{
    fmt::Write as _,
    io::Write as _,
    path::Path,
    process::{Child, Command},
};

use tasuki_tests::{
    browser::Browser,
    hosts::await_some,
    needs::{missing_program, skips},
    process::{Server, Trio, succeeded, web},
};

/// Makes the browser trust the cluster, and returns a login link of the first server.
fn log_in(browser: &Browser, trio: &Trio) -> String {
    browser.trust(trio.servers[0].data()).unwrap();
    succeeded(&trio.servers[0].tasuki(&["web", "login"]).unwrap()).unwrap()
}

fn kill_on_request(server: &Server, line: &str, browsing: &mut Child) {
    if line == "now its server dies" {
        server.lose_power();
        writeln!(browsing.stdin.as_mut().unwrap(), "dead").unwrap();
    }
}

#[test]
fn a_browser_acts_by_a_plan_and_goes_on_when_its_server_dies() {
    let Some(browser) = Browser::find(Path::new(env!("CARGO_TARGET_TMPDIR"))) else { return };
    let mut trio = Trio::new().unwrap();
    let floating = trio.subnet.public(101);
    let gate = "[[monitor]]\nname = \"gate\"\ntype = \"ip\"\naddresses = [\"127.0.0.1\"]\n\
                recovery = { target = \"demo\", restarts = 0, failovers = 1, final = \"none\" }\n";
    let more = format!("{}\n{gate}\n[web]\nfloating_ip = \"{floating}\"\n", web(trio.subnet).unwrap());
    trio.found_all(&trio.subnet.config("web", &more)).unwrap();
    let (link, screenshots) = (log_in(&browser, &trio), trio.folder().join("screenshots"));
    let begin = |python: &Path| Ok(Command::new(python));
    let seen =
        browser.look("browse.py", (&link, &screenshots), &[floating.to_string()], begin, |line, browsing| {
            kill_on_request(&trio.servers[0], line, browsing);
        });
    seen.unwrap_or_else(|error| panic!("{error}\n{}", trio.servers[1].log()));
}

/// A running nginx.
struct Proxy(Child);

impl Drop for Proxy {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn a_plain_nginx_serves_it_and_the_builder_keeps_its_draft() {
    if skips(missing_program(&["nginx", "curl"])) {
        return;
    }
    let Some(browser) = Browser::find(Path::new(env!("CARGO_TARGET_TMPDIR"))) else { return };
    let mut trio = Trio::new().unwrap();
    trio.servers.iter_mut().for_each(|server| server.set("TASUKI_WEB", "on"));
    // The proxy is at mimi's address, with her certificate, and passes to lala. kiki issues the link.
    let (listen, direct) =
        (format!("{}:8443", trio.subnet.address(2)), format!("https://{}:29003", trio.subnet.address(1)));
    trio.servers[0].set("TASUKI_WEB_URL", &format!("https://{listen}"));
    let config = trio.subnet.config("proxy", &web(trio.subnet).unwrap());
    trio.found_all(&config.replace("detect = \"3s\"", "detect = \"10s\"")).unwrap();
    trio.await_whole().unwrap();
    let (dir, identity) = (trio.folder().display(), trio.servers[2].data().join("identity"));
    let (shown, kinds) = (identity.display(), ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]);
    let paths = kinds.map(|kind| format!("{kind}_temp_path {dir}/{kind};")).join(" ");
    let config = format!(
        "daemon off; master_process off; pid {dir}/nginx.pid; events {{}}\n\
         http {{ access_log off; {paths} server {{ listen {listen} ssl;\n\
         ssl_certificate {shown}/server.pem; ssl_certificate_key {shown}/server.key;\n\
         location / {{ proxy_pass {direct}; }} }} }}\n"
    );
    let (config, log) = (trio.file("nginx.conf", &config).unwrap(), format!("{dir}/nginx.log"));
    let _proxy = Proxy(Command::new("nginx").args(["-e", &log, "-c", &config]).spawn().unwrap());
    browser.trust(trio.servers[0].data()).unwrap();
    // Links are shared once the cluster has reached its feature level.
    let link = await_some("a link that works through the proxy", || {
        let link = succeeded(&trio.servers[0].tasuki(&["web", "login"])?)?;
        let mut curl = Command::new("curl");
        curl.args(["--fail", "--noproxy", "*", link.trim(), "--cacert"]).arg(identity.join("ca.pem"));
        Ok(curl.output()?.status.success().then_some(link))
    });
    let (link, screenshots) = (link.unwrap(), trio.folder().join("screenshots"));
    let (more, begin) =
        ([direct, trio.subnet.public(102).to_string()], |python: &Path| Ok(Command::new(python)));
    let seen = browser.look("proxy.py", (&link, &screenshots), &more, begin, |line, browsing| {
        kill_on_request(&trio.servers[1], line, browsing);
    });
    seen.unwrap_or_else(|error| panic!("{error}\n{}", trio.servers[1].log()));
}

#[test]
fn pages_of_four_hundred_resources_are_seen_soon() {
    let Some(browser) = Browser::find(Path::new(env!("CARGO_TARGET_TMPDIR"))) else { return };
    let mut trio = Trio::new().unwrap();
    trio.servers[0].set("TASUKI_WEB", "on");
    let mut config = trio.subnet.config("many", "");
    for group in 0..40 {
        let servers = "servers = [\"kiki\", \"lala\"]";
        writeln!(config, "\n[[group]]\nname = \"g{group}\"\n{servers}").unwrap();
        for resource in 0..10 {
            let does = "type = \"exec\"\nstart = \"/bin/true\"";
            writeln!(config, "[[group.resource]]\nname = \"r{group}-{resource}\"\n{does}").unwrap();
        }
    }
    trio.found(&config).unwrap();
    let (link, screenshots) = (log_in(&browser, &trio), trio.folder().join("screenshots"));
    let seen =
        browser.look("many.py", (&link, &screenshots), &[], |python| Ok(Command::new(python)), |_, _| {});
    seen.unwrap_or_else(|error| panic!("{error}\n{}", trio.servers[0].log()));
}

/// Why this host cannot run a mirrored disk, if it cannot.
fn missing_for_mirror() -> Option<String> {
    if !nix::unistd::geteuid().is_root() {
        return Some("a mirrored disk needs root".to_owned());
    }
    let missing = |path: &str| (!Path::new(path).exists()).then(|| format!("this machine has no {path}"));
    let mkfs = Command::new("mkfs.ext4").arg("-V").output().is_err();
    missing("/dev/fuse")
        .or_else(|| missing("/dev/loop-control"))
        .or_else(|| mkfs.then(|| "mkfs.ext4 is missing".to_owned()))
}

#[test]
fn both_sides_of_a_disk_are_seen_compared_and_copied_in_a_browser() {
    if let Some(why) = missing_for_mirror() {
        println!("skipped, because {why}");
        return;
    }
    let Some(browser) = Browser::find(Path::new(env!("CARGO_TARGET_TMPDIR"))) else { return };
    let mut trio = Trio::new().unwrap();
    trio.servers.iter_mut().for_each(|server| server.set("TASUKI_WEB", "on"));
    let area =
        |server: &str, what: &str| trio.folder().join(format!("{server}-{what}")).display().to_string();
    let disk = format!(
        "\n[[group]]\nname = \"shop\"\nservers = [\"kiki\", \"lala\"]\n\n[[group.resource]]\nname = \"md\"\n\
         type = \"mirror_disk\"\ndata = \"{}\"\nmetadata = \"{}\"\nsize = \"256 MiB\"\nmount = \"{}\"\n\
         per_server = {{ lala = {{ data = \"{}\", metadata = \"{}\" }} }}\n",
        area("kiki", "data"),
        area("kiki", "meta"),
        area("shop", "mount"),
        area("lala", "data"),
        area("lala", "meta"),
    );
    // Long enough for a loaded host; timing is not under test.
    let config = trio.subnet.config("disk", &disk).replace("detect = \"3s\"", "detect = \"10s\"");
    trio.found_all(&config).unwrap();
    let (link, screenshots) = (log_in(&browser, &trio), trio.folder().join("screenshots"));
    let begin = |python: &Path| Ok(Command::new(python));
    let mirror = |verb| succeeded(&trio.servers[0].tasuki(&["mirror", verb, "md"]).unwrap()).unwrap();
    // A resync skips holes, so on this empty disk it can end before the page has loaded, whatever its rate limit.
    // It stays paused until the page has shown it.
    let pause_and_resume = |line: &str, browsing: &mut Child| match line {
        "the copies were compared" => {
            mirror("pause");
            writeln!(browsing.stdin.as_mut().unwrap(), "paused").unwrap();
        }
        "the resync is shown" => _ = mirror("resume"),
        _ => {}
    };
    let seen = browser.look("mirror.py", (&link, &screenshots), &["md".to_owned()], begin, pause_and_resume);
    seen.unwrap_or_else(|error| panic!("{error}\n{}", trio.servers[0].log()));
}
