//! The programs in `examples` work as documented against three servers: they print the status, move a group,
//! wait for the move, and report errors.

use std::{
    fs, io,
    path::{Path, PathBuf},
    process::Command,
};

use tasuki_tests::{
    hosts::{GROUP, SERVERS},
    process::{self, Trio, succeeded, web},
};

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The Python example, set up by all but the last of its documented commands.
fn python(trio: &Trio) -> io::Result<Command> {
    let source = root().join("examples/python");
    let python = process::python(&Path::new(env!("CARGO_TARGET_TMPDIR")).join("grpc-python"), &source)?;
    // Use a copy, so that nothing is created in the work tree.
    let dir = trio.folder().join("python");
    fs::create_dir(&dir)?;
    fs::copy(source.join("move_group.py"), dir.join("move_group.py"))?;
    let protos = root().join("proto/proto");
    let mut protoc = Command::new(&python);
    protoc.args(["-m", "grpc_tools.protoc", "--python_out=.", "--grpc_python_out=.", "-I"]).arg(&protos);
    for file in fs::read_dir(protos.join("tasuki/v1"))? {
        protoc.arg(file?.path());
    }
    let made = protoc.current_dir(&dir).output()?;
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    let mut command = Command::new(python);
    command.arg(dir.join("move_group.py"));
    Ok(command)
}

#[test]
fn the_examples_move_a_group_and_see_it_there() {
    let mut trio = Trio::new().unwrap();
    let config = trio.subnet.config("ours", &web(trio.subnet).unwrap());
    trio.found_all(&config).unwrap();
    for (name, role) in [("mei", "operator"), ("aoi", "viewer")] {
        let dir = trio.folder().join(name);
        let args = ["cluster", "certificate", name, "--role", role, "--out", dir.to_str().unwrap()];
        succeeded(&trio.servers[0].tasuki(&args).unwrap()).unwrap();
    }
    exercise(&trio, Command::new(process::example("move_group")));
    match python(&trio) {
        Ok(program) => exercise(&trio, program),
        Err(error) => {
            let why = error.to_string();
            let why = why.lines().last().unwrap_or_default();
            println!("skipped, because Python's packages for gRPC are not here: {why}");
        }
    }
}

fn exercise(trio: &Trio, mut program: Command) {
    program.current_dir(trio.folder());
    let program = program;
    let address = format!("{}:29001", trio.subnet.address(1));
    let call = |dir: &str, group: &str, to: &str| {
        let args: Vec<_> = program.get_args().map(ToOwned::to_owned).collect();
        let mut command = Command::new(program.get_program());
        command.args(args).args([&address, dir, group, to]).current_dir(trio.folder());
        command.output().unwrap()
    };
    let current_server = || trio.calls.status(trio.servers[0].data()).unwrap().groups[0].server.clone();
    let from = current_server();
    let to = SERVERS.into_iter().find(|server| **server != from).unwrap();

    for (dir, group, code) in [("aoi", GROUP, "TSK-1630"), ("mei", "wbe", "TSK-1603")] {
        let refused = call(dir, group, to);
        let stderr = String::from_utf8_lossy(&refused.stderr).into_owned();
        assert!(!refused.status.success() && stderr.starts_with(&format!("{code}: ")), "{stderr}");
        assert!(stderr.contains("\n  -> "), "{stderr}");
        assert_eq!(current_server(), from);
    }
    let stderr = succeeded(&call("mei", GROUP, to)).unwrap();
    println!("{stderr}");
    assert_eq!(stderr.lines().next().unwrap().split(',').next(), Some("cluster ours"));
    for part in
        ["  server mimi     SERVER_STATE_UP", "  group  demo     RUN_STATE_ONLINE", "accepted as revision"]
    {
        assert!(stderr.contains(part), "{part:?} is not in:\n{stderr}");
    }
    assert_eq!(stderr.lines().last().unwrap(), format!("group {GROUP} is online on {to}"));
    assert_eq!(current_server(), to);
    let again = call("mei", GROUP, to);
    let stderr = String::from_utf8_lossy(&again.stderr).into_owned();
    assert!(stderr.starts_with("TSK-1605: "), "{stderr}");
}
