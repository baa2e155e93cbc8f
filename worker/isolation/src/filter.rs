//! The seccomp filter of sandboxed attempts. It denies system calls that no training needs, and that
//! have often been the way out of containers.
//!
//! It is a list of denied calls and not of allowed ones, because frameworks use new calls as soon as
//! a kernel has them. The filter is assembled here, because each call has its own error, and calls
//! with the numbers of the x32 ABI would pass a filter of the usual crate.

use std::ffi::{c_int, c_long};
use std::sync::LazyLock;

use libc::sock_filter;

/// `AUDIT_ARCH_X86_64` and `AUDIT_ARCH_AARCH64`.
const ARCHITECTURE: u32 = if cfg!(target_arch = "x86_64") { 0xc000_003e } else { 0xc000_00b7 };
/// Numbers from here on belong to the x32 ABI.
const X32: u32 = 0x4000_0000;

/// Positions in `struct seccomp_data`: the number, the architecture, and the first argument.
const NUMBER: u32 = 0;
const ARCH: u32 = 4;
const ARGUMENT: u32 = 16;

/// Calls that fail as without a right.
const DENIED: [c_long; 32] = [
    libc::SYS_acct,
    libc::SYS_add_key,
    libc::SYS_bpf,
    libc::SYS_chroot,
    libc::SYS_clock_settime,
    libc::SYS_delete_module,
    libc::SYS_finit_module,
    libc::SYS_fsconfig,
    libc::SYS_fsmount,
    libc::SYS_fsopen,
    libc::SYS_fspick,
    libc::SYS_init_module,
    libc::SYS_kexec_file_load,
    libc::SYS_kexec_load,
    libc::SYS_keyctl,
    libc::SYS_mount,
    libc::SYS_mount_setattr,
    libc::SYS_move_mount,
    libc::SYS_open_by_handle_at,
    libc::SYS_open_tree,
    libc::SYS_perf_event_open,
    libc::SYS_pivot_root,
    libc::SYS_quotactl,
    libc::SYS_reboot,
    libc::SYS_request_key,
    libc::SYS_setns,
    libc::SYS_settimeofday,
    libc::SYS_swapoff,
    libc::SYS_swapon,
    libc::SYS_syslog,
    libc::SYS_umount2,
    libc::SYS_userfaultfd,
];
/// Calls that seem to be missing, so that programs use others: `clone3` hides its flags in memory that
/// a filter cannot read, and `io_uring` executes other calls without a filter.
const MISSING: [c_long; 2] = [libc::SYS_clone3, libc::SYS_io_uring_setup];
/// Calls that cannot create namespaces. Their first argument has the flags.
const WITHOUT_NAMESPACES: [c_long; 2] = [libc::SYS_clone, libc::SYS_unshare];
const NAMESPACES: c_int = libc::CLONE_NEWNS
    | libc::CLONE_NEWCGROUP
    | libc::CLONE_NEWUTS
    | libc::CLONE_NEWIPC
    | libc::CLONE_NEWUSER
    | libc::CLONE_NEWPID
    | libc::CLONE_NEWNET;

/// The search compares this many calls one by one. With fewer, the longer code costs more than it saves.
const COMPARED_MAX: usize = 3;

const fn step(code: u32, yes: u8, no: u8, value: u32) -> sock_filter {
    sock_filter { code: code as u16, jt: yes, jf: no, k: value }
}

const fn load(at: u32) -> sock_filter {
    step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0, at)
}

/// Continues `yes` or `no` steps after the next one.
const fn jump(test: u32, value: u32, yes: u8, no: u8) -> sock_filter {
    step(libc::BPF_JMP | test | libc::BPF_K, yes, no, value)
}

const fn end(action: u32) -> sock_filter {
    step(libc::BPF_RET | libc::BPF_K, 0, 0, action)
}

const fn fail(error: c_int) -> sock_filter {
    end(libc::SECCOMP_RET_ERRNO | error as u32)
}

/// The filter for the processes of an attempt.
pub(crate) static FILTER: LazyLock<Vec<sock_filter>> = LazyLock::new(assemble);

fn assemble() -> Vec<sock_filter> {
    // Programs of another architecture have other numbers.
    let mut code = vec![
        load(ARCH),
        jump(libc::BPF_JEQ, ARCHITECTURE, 1, 0),
        end(libc::SECCOMP_RET_KILL_PROCESS),
        load(NUMBER),
    ];
    if cfg!(target_arch = "x86_64") {
        code.extend([jump(libc::BPF_JGE, X32, 0, 1), fail(libc::ENOSYS)]);
    }
    let mut calls = [&DENIED[..], &MISSING[..], &WITHOUT_NAMESPACES[..]].concat();
    calls.sort_unstable();
    code.extend(search(&calls));
    code
}

/// A binary search for the loaded number in the sorted `calls`. Linux runs each new filter once for every
/// system call, to cache its results. With one list of comparisons, that took twice as long.
fn search(calls: &[c_long]) -> Vec<sock_filter> {
    let mut code = Vec::new();
    if calls.len() > COMPARED_MAX {
        let (lower, upper) = calls.split_at(calls.len() / 2);
        let skipped = search(lower);
        code.push(jump(libc::BPF_JGE, upper[0] as u32, skipped.len() as u8, 0));
        code.extend(skipped);
        code.extend(search(upper));
        return code;
    }
    for call in calls {
        let skipped = verdict(*call);
        code.push(jump(libc::BPF_JEQ, *call as u32, 0, skipped.len() as u8));
        code.extend(skipped);
    }
    code.push(end(libc::SECCOMP_RET_ALLOW));
    code
}

/// The last steps for a listed call.
fn verdict(call: c_long) -> Vec<sock_filter> {
    if WITHOUT_NAMESPACES.contains(&call) {
        return vec![
            load(ARGUMENT),
            jump(libc::BPF_JSET, NAMESPACES as u32, 0, 1),
            fail(libc::EPERM),
            end(libc::SECCOMP_RET_ALLOW),
        ];
    }
    vec![fail(if MISSING.contains(&call) { libc::ENOSYS } else { libc::EPERM })]
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEPS_MAX: usize = 16;

    /// Executes the filter as the kernel would, for the steps that it uses.
    fn run(arch: u32, number: u32, argument: u32) -> u32 {
        let (code, mut loaded, mut at) = (FILTER.as_slice(), 0, 0);
        for _ in 0..STEPS_MAX {
            let sock_filter { code: op, jt, jf, k } = code[at];
            at += 1;
            let test = match u32::from(op) & 0xf0 {
                _ if u32::from(op) == libc::BPF_RET => return k,
                _ if u32::from(op) == libc::BPF_LD | libc::BPF_ABS => {
                    loaded = match k {
                        NUMBER => number,
                        ARCH => arch,
                        _ => argument,
                    };
                    continue;
                }
                libc::BPF_JEQ => loaded == k,
                libc::BPF_JGE => loaded >= k,
                libc::BPF_JSET => loaded & k != 0,
                other => panic!("{other:#x} is not a test of ours"),
            };
            at += usize::from(if test { jt } else { jf });
        }
        panic!("call {number} needs more than {STEPS_MAX} steps");
    }

    #[test]
    fn seccomp_filter_finds_each_call_in_few_steps() {
        assert!(FILTER.len() <= usize::from(u8::MAX), "each jump fits into its byte");
        for call in 0..1_024 {
            let expected = if MISSING.contains(&call) {
                fail(libc::ENOSYS)
            } else if DENIED.contains(&call) || WITHOUT_NAMESPACES.contains(&call) {
                fail(libc::EPERM)
            } else {
                end(libc::SECCOMP_RET_ALLOW)
            };
            assert_eq!(run(ARCHITECTURE, call as u32, u32::MAX), expected.k, "{call}");
        }
    }

    #[test]
    fn seccomp_filter_denies_only_the_listed_calls() {
        let (allowed, denied) = (libc::SECCOMP_RET_ALLOW, libc::SECCOMP_RET_ERRNO | libc::EPERM as u32);
        let missing = libc::SECCOMP_RET_ERRNO | libc::ENOSYS as u32;
        let threads = (libc::CLONE_VM | libc::CLONE_THREAD) as u32;
        for (call, argument, expected) in [
            (libc::SYS_read, 0, allowed),
            (libc::SYS_execve, 0, allowed),
            (libc::SYS_mount, 0, denied),
            (libc::SYS_userfaultfd, 0, denied),
            (libc::SYS_clone3, 0, missing),
            (libc::SYS_clone, threads, allowed),
            (libc::SYS_clone, libc::CLONE_NEWUSER as u32 | libc::SIGCHLD as u32, denied),
            (libc::SYS_unshare, libc::CLONE_FILES as u32, allowed),
            (libc::SYS_unshare, libc::CLONE_NEWNET as u32, denied),
        ] {
            assert_eq!(run(ARCHITECTURE, call as u32, argument), expected, "{call} {argument:x}");
        }
        assert_eq!(run(ARCHITECTURE + 1, libc::SYS_read as u32, 0), libc::SECCOMP_RET_KILL_PROCESS);
        if cfg!(target_arch = "x86_64") {
            assert_eq!(run(ARCHITECTURE, libc::SYS_mount as u32 | X32, 0), missing);
        }
    }
}
