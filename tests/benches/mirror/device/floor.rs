//! The floor: the least that a mirror behind a loop device over FUSE can cost. It is a C program from outside this
//! repository, without TLS, checksums or an activity log, and is called as `floor secondary FILE PORT` and
//! `floor primary FILE PORT MOUNT_POINT`.

use std::{
    env,
    fs::{self, File},
    io,
    net::IpAddr,
    path::{Path, PathBuf},
    process::Command,
};

use tasuki_tests::{
    hosts::{await_some, await_true},
    network::{Lab, Network},
};

use super::{fio, loop_device::LoopDevice, run};

const PORT: u16 = 7788;

/// Its processes end with the lab.
pub struct Floor {
    pub device: LoopDevice,
    /// The primary's and the secondary's.
    pub pids: [i32; 2],
}

impl Floor {
    /// Runs it on the same servers and link as Tasuki, and at the same priority. `None` without its source.
    pub fn start(lab: &Lab, primary: usize, dir: &Path) -> io::Result<Option<Self>> {
        let Some(source) = env::var_os("MIRROR_BENCH_FLOOR") else { return Ok(None) };
        let program = compile(source.as_ref(), Network::Interconnect.address(1 - primary), dir)?;
        let mount = dir.join("floor-mount");
        File::create(&mount)?;
        let start = |server: usize, role: &str| {
            let data = dir.join(format!("floor-{role}.data"));
            fio::fill(&data)?;
            let mut command = lab.command(server, "sh")?;
            command.args(["-c", r#"nice -n -5 "$@" >/dev/null 2>&1 &"#, "sh"]).arg(&program);
            run(command.arg(role).arg(data).arg(PORT.to_string()).arg(&mount))?;
            await_some("floor", || Ok(lab.processes(server, &["floor", role])?.pop().map(|it| it.pid)))
        };
        let secondary = start(1 - primary, "secondary")?;
        let pids = [start(primary, "primary")?, secondary];
        let file = PathBuf::from(format!("/proc/{}/root{}", pids[0], mount.display()));
        await_true("mount of the floor", || Ok(file.metadata()?.len() > 0))?;
        let device = LoopDevice::attach_by(lab.command(primary, "losetup")?, &mount)?;
        // One request of the device must fit into one of FUSE.
        let settings = Path::new("/sys/block").join(device.path.file_name().unwrap_or_default());
        fs::write(settings.join("queue/max_sectors_kb"), "1024")?;
        Ok(Some(Self { device, pids }))
    }
}

/// The source has no setting for the secondary's address.
fn compile(source: &Path, secondary: IpAddr, dir: &Path) -> io::Result<PathBuf> {
    let (copy, program) = (dir.join("floor.c"), dir.join("floor"));
    let address = format!("inet_network(\"{secondary}\")");
    fs::write(&copy, fs::read_to_string(source)?.replace("INADDR_LOOPBACK", &address))?;
    run(Command::new("cc").args(["-O2", "-o"]).args([&program, &copy]))?;
    Ok(program)
}
