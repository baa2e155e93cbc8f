//! The roles of this program when a case starts it as a separate process.

use std::ffi::OsString;
use std::io::Write;
use std::process::ExitCode;

use muster_worker::shim::client::ShimClient;
use muster_worker::shim::{self, Options};

use crate::support::{Shims, exe, launch};

/// `shim --dir DIR …`: the real shim.
pub fn shim(args: impl Iterator<Item = OsString>) -> ExitCode {
    let run = Options::parse(args).and_then(|options| shim::run(&options));
    run.unwrap_or_else(|error| {
        let source = std::error::Error::source(&error).map(|s| format!(": {s}")).unwrap_or_default();
        let _ = writeln!(std::io::stderr(), "{error}{source}");
        ExitCode::FAILURE
    })
}

/// `shim-without-clone3 --dir DIR …`: the real shim, whose `clone3` fails with ENOSYS, as in a container
/// without privileges.
pub fn shim_without_clone3(args: impl Iterator<Item = OsString>) -> ExitCode {
    let step = |code: u32, k: u32, jf: u8| libc::sock_filter { code: code as u16, jt: 0, jf, k };
    let mut steps = [
        // The number of the system call is the first field of `struct seccomp_data`.
        step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
        step(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, libc::SYS_clone3 as u32, 1),
        step(libc::BPF_RET | libc::BPF_K, libc::SECCOMP_RET_ERRNO | libc::ENOSYS as u32, 0),
        step(libc::BPF_RET | libc::BPF_K, libc::SECCOMP_RET_ALLOW, 0),
    ];
    let filter = libc::sock_fprog { len: steps.len() as u16, filter: steps.as_mut_ptr() };
    let (on, off): (libc::c_ulong, libc::c_ulong) = (1, 0);
    let mode = libc::c_ulong::from(libc::SECCOMP_MODE_FILTER);
    // SAFETY: the kernel copies the filter, which is valid during the calls.
    let result = unsafe {
        libc::prctl(libc::PR_SET_NO_NEW_PRIVS, on, off, off, off)
            | libc::prctl(libc::PR_SET_SECCOMP, mode, &raw const filter)
    };
    assert_eq!(result, 0, "{}", std::io::Error::last_os_error());
    shim(args)
}

/// `client DIR KIND TOKEN LEASE_MS CMD…`: an agent that launches one attempt and then does nothing.
pub fn client(args: impl Iterator<Item = OsString>) -> ExitCode {
    let args: Vec<String> = args.map(|a| a.into_string().unwrap()).collect();
    let [dir, kind, token, lease, command @ ..] = &args[..] else { return ExitCode::FAILURE };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let config = Shims::config(dir.as_ref(), muster_isolation::cgroup::Kind::parse(kind).unwrap());
        let (client, _, mut events) = ShimClient::start(config).await.unwrap();
        let mut one = launch(dir.as_ref(), token.parse().unwrap(), &[]);
        one.argv = command.to_vec();
        one.deadline_boot_ms = muster_host::clock::boot_ms() + lease.parse::<u64>().unwrap();
        client.launch(vec![one]);
        while let Some(event) = events.recv().await {
            let _ = writeln!(std::io::stdout(), "{event:?}");
        }
    });
    ExitCode::SUCCESS
}

/// `hold FILE [MARK]`: locks the file, writes its process ID into MARK, ignores SIGTERM, and never
/// ends.
pub fn hold(mut args: impl Iterator<Item = OsString>) -> ExitCode {
    let file = std::fs::OpenOptions::new().create(true).append(true).open(args.next().unwrap()).unwrap();
    // SAFETY: ignoring a signal has no preconditions.
    unsafe { libc::signal(libc::SIGTERM, libc::SIG_IGN) };
    if rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive).is_err() {
        return ExitCode::from(99);
    }
    if let Some(mark) = args.next() {
        std::fs::write(mark, std::process::id().to_string()).unwrap();
    }
    loop {
        std::thread::park();
    }
}

/// `hog`: allocates memory until it is stopped.
pub fn hog() -> ExitCode {
    let mut all = Vec::new();
    loop {
        all.push(vec![1u8; 1 << 20]);
        std::hint::black_box(&all);
    }
}

/// `escape FILE MARK`: a double fork with `setsid` that locks the file. The parent waits until the
/// grandchild has started.
pub fn escape(args: impl Iterator<Item = OsString>) -> ExitCode {
    let args: Vec<OsString> = args.collect();
    // SAFETY: the process has one thread. The child only forks again, and the grandchild executes a
    // program.
    unsafe {
        if libc::fork() == 0 {
            libc::setsid();
            if libc::fork() == 0 {
                libc::setsid();
                use std::os::unix::process::CommandExt;
                let _ = std::process::Command::new(exe()).arg("hold").args(&args).exec();
            }
            libc::_exit(0);
        }
    }
    while std::fs::read_to_string(&args[1]).unwrap_or_default().is_empty() {
        std::thread::yield_now();
    }
    ExitCode::from(7)
}
