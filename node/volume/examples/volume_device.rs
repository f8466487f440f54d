//! Serves a file as a block device, to try out a backend and for the tests in virtual machines.
//!
//! `volume_device ublk|nbd|loop FILE FOLDER RUN`, then commands on standard input: `detach` removes an unused
//! device cleanly and exits, `cut` removes it at once and exits, `grow` doubles the size of file and device.

use std::{
    error::Error,
    fs::{File, OpenOptions},
    io,
    os::unix::fs::FileExt,
    sync::Arc,
    thread,
};

use bytes::Bytes;
use tasuki_core::config::DeviceBackend;
use tasuki_volume::{
    block::{BlockError, Request, Size, VolumeHandle},
    device::{Device, DeviceSpec},
};
use tokio::sync::{mpsc, oneshot};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [backend_name, file, dir, run] = &args[..] else {
        return Err("usage: volume_device ublk|nbd|loop FILE FOLDER RUN".into());
    };
    let backend = match backend_name.as_str() {
        "ublk" => DeviceBackend::Ublk,
        "nbd" => DeviceBackend::Nbd,
        "loop" => DeviceBackend::Loop,
        other => return Err(format!("{other} is not a device backend").into()),
    };
    let file = OpenOptions::new().read(true).write(true).open(file)?;
    let (requests, asked) = mpsc::channel(128);
    let handle = VolumeHandle { size: Size::of(file.metadata()?.len()), block: 4096, requests };
    let file = Arc::new(file);
    tokio::spawn(answer(file.clone(), asked));
    let spec = DeviceSpec {
        name: "data".to_owned(),
        backend: Some(backend),
        door: handle,
        link: None,
        folder: dir.into(),
        run: run.into(),
    };
    let mut device = Device::attach(spec).await?;
    println!("{} is {}", device.path().display(), device.node().display());
    let (tx, mut ordered) = mpsc::unbounded_channel();
    thread::spawn(move || io::stdin().lines().map_while(Result::ok).try_for_each(|spec| tx.send(spec)));
    while let Some(spec) = ordered.recv().await {
        match spec.as_str() {
            "detach" => match device.detach().await {
                Ok(()) => return Ok(()),
                Err(error) => println!("{error}"),
            },
            "grow" => {
                let size = file.metadata()?.len() * 2;
                file.set_len(size)?;
                match device.resize(size).await {
                    Ok(()) => println!("grown to {size}"),
                    Err(error) => println!("{error}"),
                }
            }
            "cut" => {
                device.cut().await;
                return Ok(());
            }
            other => println!("{other} is no order"),
        }
    }
    Ok(())
}

async fn answer(file: Arc<File>, mut asked: mpsc::Receiver<Request>) {
    while let Some(request) = asked.recv().await {
        match request {
            Request::Read { offset, length, answer } => {
                let mut data = vec![0; length as usize];
                let read = file.read_exact_at(&mut data, offset).map(|()| Bytes::from(data));
                reply(answer, read);
            }
            Request::Write { offset, data, durable, answer } => {
                reply(answer, file.write_all_at(&data, offset).and_then(|()| synced(&file, durable)));
            }
            Request::Flush { answer } => reply(answer, synced(&file, true)),
            Request::Trim { offset, length, durable, answer }
            | Request::Zero { offset, length, durable, answer, .. } => {
                let zeroed = zero(&file, offset, length).and_then(|()| synced(&file, durable));
                reply(answer, zeroed);
            }
        }
    }
}

fn synced(file: &File, wished: bool) -> io::Result<()> {
    if wished { file.sync_data() } else { Ok(()) }
}

fn zero(file: &File, mut offset: u64, mut length: u64) -> io::Result<()> {
    static ZEROES: [u8; 65536] = [0; 65536];
    while length > 0 {
        let now = length.min(ZEROES.len() as u64);
        file.write_all_at(&ZEROES[..now as usize], offset)?;
        offset += now;
        length -= now;
    }
    Ok(())
}

/// The requester may be gone.
fn reply<T>(answer: oneshot::Sender<Result<T, BlockError>>, done: io::Result<T>) {
    let _gone = answer.send(done.map_err(|_| BlockError::Io));
}
