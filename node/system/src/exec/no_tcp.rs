//! Keeps a late `stop` command from reaching the group's new owner, as `redis-cli -h VIRTUAL-IP shutdown` would.
//!
//! A network namespace would also hide this server's addresses and firewall from the command, so this is a seccomp
//! filter. It guards against accidents, and is no security boundary.

use nix::{errno::Errno, libc, sys::prctl::set_no_new_privs};

/// Asks the trampoline for [`forbid_tcp`]. The program does not see this variable.
pub(super) const NO_TCP_VARIABLE: &str = "TASUKI_NO_TCP";

/// Offsets in `seccomp_data`: the system call, and the low halves of its first two arguments.
const NUMBER: u32 = 0;
const DOMAIN: u32 = if cfg!(target_endian = "big") { 20 } else { 16 };
const TYPE: u32 = DOMAIN + 8;
/// The bits of a socket's type that are not flags.
const TYPE_MASK: u32 = 0xf;

/// From now on, this process and its descendants get `EACCES` for a TCP socket.
#[allow(unsafe_code, clippy::cast_possible_truncation, clippy::cast_sign_loss)] // prctl; small constants
pub(super) fn forbid_tcp() -> nix::Result<()> {
    let step = |code: u32, k| libc::sock_filter { code: code as u16, jt: 0, jf: 0, k };
    let load = |offset| step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, offset);
    // Skips `jt` steps if the loaded value is equal, and `jf` otherwise.
    let compare = |value, jt, jf| libc::sock_filter { jt, jf, ..step(libc::BPF_JMP | libc::BPF_JEQ, value) };
    let mut steps = [
        load(NUMBER),
        compare(libc::SYS_socket as u32, 0, 7),
        load(DOMAIN),
        compare(libc::AF_INET as u32, 1, 0),
        compare(libc::AF_INET6 as u32, 0, 4),
        load(TYPE),
        step(libc::BPF_ALU | libc::BPF_AND, TYPE_MASK),
        compare(libc::SOCK_STREAM as u32, 0, 1),
        step(libc::BPF_RET, libc::SECCOMP_RET_ERRNO | libc::EACCES as u32),
        step(libc::BPF_RET, libc::SECCOMP_RET_ALLOW),
    ];
    let filter = libc::sock_fprog { len: steps.len() as u16, filter: steps.as_mut_ptr() };
    let mode = libc::c_ulong::from(libc::SECCOMP_MODE_FILTER);
    // SAFETY: `filter` points to as many steps as it says, and the kernel copies them.
    let install = || Errno::result(unsafe { libc::prctl(libc::PR_SET_SECCOMP, mode, &raw const filter) });
    // Without `CAP_SYS_ADMIN`, the command has to give up set-user-ID programs.
    install().or_else(|_| set_no_new_privs().and_then(|()| install())).map(drop)
}
