//! Serves a [`Medium`] as the single file of a FUSE file system (`include/uapi/linux/fuse.h`, protocol 7.31).

use std::{
    fs::File,
    io::{self, Read as _, Write as _},
    os::fd::AsRawFd as _,
    path::Path,
    sync::Arc,
    thread,
};

use nix::{errno::Errno, mount::MsFlags};

use super::medium::Medium;

const MAX_IO_BYTES: u32 = 1 << 20;
const REQUEST_HEADER_BYTES: usize = 40;
/// Requests that can be slow or hang at the same time. Further ones wait in the kernel.
const THREADS: usize = 4;

const FORGET: u32 = 2;
const GETATTR: u32 = 3;
const SETATTR: u32 = 4;
const OPEN: u32 = 14;
const READ: u32 = 15;
const WRITE: u32 = 16;
const RELEASE: u32 = 18;
const FSYNC: u32 = 20;
const INIT: u32 = 26;
const INTERRUPT: u32 = 36;
const BATCH_FORGET: u32 = 42;

/// Mounts the medium on an existing file. Its threads end when the file system has no user left.
pub fn mount(medium: &Arc<Medium>, path: &Path) -> io::Result<()> {
    let kernel = Arc::new(File::options().read(true).write(true).open("/dev/fuse")?);
    let options = format!("fd={},rootmode=100600,user_id=0,group_id=0", kernel.as_raw_fd());
    nix::mount::mount(Some("chaos"), path, Some("fuse"), MsFlags::empty(), Some(options.as_str()))?;
    for _ in 0..THREADS {
        let (kernel, medium) = (kernel.clone(), medium.clone());
        thread::spawn(move || serve(&kernel, &medium));
    }
    Ok(())
}

fn serve(mut kernel: &File, medium: &Medium) {
    let mut buffer = vec![0; MAX_IO_BYTES as usize + 8192];
    loop {
        let request = match kernel.read(&mut buffer) {
            Ok(length) => &buffer[..length],
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(_unmounted) => return,
        };
        let (opcode, unique) = (u32::from_ne_bytes(field(request, 4)), &request[8..16]);
        if [FORGET, INTERRUPT, BATCH_FORGET].contains(&opcode) {
            continue;
        }
        let (error, body) = match answer(opcode, &request[REQUEST_HEADER_BYTES..], medium) {
            Ok(body) => (0, body),
            Err(errno) => (-(errno as i32), Vec::new()),
        };
        let length = 16 + body.len() as u32;
        let _the_caller_may_be_gone =
            kernel.write(&[&length.to_ne_bytes(), &error.to_ne_bytes(), unique, &body].concat());
    }
}

fn answer(opcode: u32, body: &[u8], medium: &Medium) -> Result<Vec<u8>, Errno> {
    let offset = || u64::from_ne_bytes(field(body, 8)) as usize;
    let length = || u32::from_ne_bytes(field(body, 16));
    let words = |words: &[u32]| words.iter().flat_map(|word| word.to_ne_bytes()).collect::<Vec<u8>>();
    match opcode {
        INIT => {
            // FUSE_ASYNC_READ, FUSE_BIG_WRITES, FUSE_ASYNC_DIO and FUSE_MAX_PAGES.
            let flags = 1 | 1 << 5 | 1 << 15 | 1 << 22;
            let (background, pages) = (16_u16.to_ne_bytes(), 256_u16.to_ne_bytes());
            let (version, writes) = (words(&[7, 31, MAX_IO_BYTES, flags]), words(&[MAX_IO_BYTES, 1]));
            Ok([&version[..], &background, &background, &writes, &pages, &[0; 34]].concat())
        }
        GETATTR | SETATTR => {
            let (inode, size) = (1_u64.to_ne_bytes(), (medium.size() as u64).to_ne_bytes());
            let mode_to_block_size = words(&[0o100_600, 1, 0, 0, 0, 4096, 0]);
            Ok([&[0; 16][..], &inode, &size, &[0; 44], &mode_to_block_size].concat())
        }
        // FOPEN_DIRECT_IO, FOPEN_NOFLUSH and FOPEN_PARALLEL_DIRECT_WRITES.
        OPEN => Ok(words(&[0, 0, 1 | 1 << 5 | 1 << 6, 0])),
        READ => medium.read(offset(), length() as usize),
        WRITE => medium.write(offset(), &body[40..]).map(|()| words(&[length(), 0])),
        FSYNC => medium.flush().map(|()| Vec::new()),
        RELEASE => Ok(Vec::new()),
        _ => Err(Errno::ENOSYS),
    }
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    std::array::from_fn(|index| bytes[at + index])
}
