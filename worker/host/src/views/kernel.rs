//! The system calls of views.

use super::{Durability, Owner};
use rustix::fs::{CWD, StatVfsMountFlags, XattrFlags};
use rustix::mount::{
    MountFlags, MountPropagationFlags, MoveMountFlags, OpenTreeFlags, UnmountFlags, mount, mount_change,
    move_mount, open_tree, unmount,
};
use rustix::thread::{UnshareFlags, unshare_unsafe};
use std::ffi::{CString, c_int, c_void};
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;

/// The attribute of a directory that names its continuation in the layers below.
const REDIRECT: &str = "trusted.overlay.redirect";
/// The attribute of a file that names the lower file from which it was copied.
const ORIGIN: &str = "trusted.overlay.origin";
/// Enough for a signal handler, should one run in the process of [`user_namespace`].
const STACK_BYTES: usize = 64 << 10;

/// Runs `work` on a thread whose changes of mounts and of its working directory reach no other one. They end with it,
/// so a kill leaves none.
pub fn with_own_mounts<T: Send>(work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    let separated = || -> io::Result<T> {
        // SAFETY: only a separate table of descriptors would be unsafe, and the thread keeps the shared one.
        unsafe { unshare_unsafe(UnshareFlags::NEWNS | UnshareFlags::FS) }?;
        mount_change("/", MountPropagationFlags::REC | MountPropagationFlags::PRIVATE)?;
        work()
    };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("views".to_owned()).spawn_scoped(scope, separated)?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Removes the mount at `path` from the tree of mounts. Its open files stay usable.
pub fn detach(path: &Path) -> io::Result<()> {
    Ok(unmount(path, UnmountFlags::DETACH)?)
}

/// What an overlay consists of.
pub struct Overlay<'a> {
    pub root: &'a Path,
    /// An empty directory for the kernel.
    pub work: &'a Path,
    /// The first lower layer.
    pub skeleton: &'a Path,
    /// The others, relative to `cache` and separated by colons.
    pub layers: &'a str,
    pub cache: &'a Path,
    pub owner: Option<Owner>,
    pub durability: Durability,
}

impl Overlay<'_> {
    /// Mounts it on its root. The mapped mount of the cache never appears among the mounts of the machine, so no
    /// removal can reach the cache through it.
    pub fn mount(&self) -> io::Result<()> {
        attach(&with_own_mounts(|| self.create())?, self.root)
    }

    fn create(&self) -> io::Result<OwnedFd> {
        if let Some(owner) = self.owner {
            let mapped = clone_mount(self.cache)?;
            map_owner(&mapped, &user_namespace(owner)?)?;
            attach(&mapped, self.cache)?;
        }
        // Descriptors stand for the paths, which can have the separators of the options.
        let dirs = [File::open(self.skeleton)?, File::open(self.root)?, File::open(self.work)?];
        let [skeleton, upper, work] = dirs.each_ref().map(|dir| format!("/proc/self/fd/{}", dir.as_raw_fd()));
        // With `metacopy`, a file of the root could lack its content without the mount.
        let options = format!(
            "lowerdir={skeleton}:{},upperdir={upper},workdir={work},redirect_dir=on,index=off,metacopy=off{}",
            self.layers,
            if self.durability == Durability::Volatile { ",volatile" } else { "" }
        );
        let flags = restrictions(self.root)?;
        rustix::process::chdir(self.cache)?;
        mount("muster", self.root, "overlay", flags, CString::new(options)?.as_c_str())?;
        clone_mount(self.root)
    }
}

/// What the operator has forbidden on the disk of `dir`.
fn restrictions(dir: &Path) -> io::Result<MountFlags> {
    let found = rustix::fs::statvfs(dir)?.f_flag;
    let mut flags = MountFlags::empty();
    flags.set(MountFlags::NOSUID, found.contains(StatVfsMountFlags::NOSUID));
    flags.set(MountFlags::NODEV, found.contains(StatVfsMountFlags::NODEV));
    flags.set(MountFlags::NOEXEC, found.contains(StatVfsMountFlags::NOEXEC));
    Ok(flags)
}

fn clone_mount(path: &Path) -> io::Result<OwnedFd> {
    Ok(open_tree(CWD, path, OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC)?)
}

fn attach(tree: &OwnedFd, at: &Path) -> io::Result<()> {
    let how = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_SYMLINKS;
    Ok(move_mount(tree, "", CWD, at, how)?)
}

fn map_owner(tree: &OwnedFd, users: &File) -> io::Result<()> {
    // The fields of `struct mount_attr`: attributes to set and to clear, propagation, user namespace.
    let change: [u64; 4] = [libc::MOUNT_ATTR_IDMAP, 0, 0, users.as_raw_fd().unsigned_abs().into()];
    // SAFETY: the path is a string, and the kernel reads as many bytes as `change` has.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            tree.as_raw_fd(),
            c"".as_ptr(),
            libc::AT_EMPTY_PATH,
            change.as_ptr(),
            size_of_val(&change),
        )
    };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// A user namespace that maps the user of the worker to `owner`. Only a new process can create one. It shares the
/// memory, whose tables are slow to copy, and ends at once: the namespace lasts until it is reaped.
fn user_namespace(owner: Owner) -> io::Result<File> {
    extern "C" fn end(_: *mut c_void) -> c_int {
        0
    }
    let mut stack = vec![0_u128; STACK_BYTES / size_of::<u128>()];
    // Without a signal for its end, no other `wait` of this process reaps it.
    let flags = libc::CLONE_VM | libc::CLONE_VFORK | libc::CLONE_FILES | libc::CLONE_NEWUSER;
    // SAFETY: the child uses only its aligned stack, and has ended when the call returns.
    let pid = unsafe { libc::clone(end, stack.as_mut_ptr_range().end.cast(), flags, std::ptr::null_mut()) };
    if pid < 0 {
        return Err(io::Error::last_os_error());
    }
    let map = |name: &str, from: u32, to: u32| {
        std::fs::write(format!("/proc/{pid}/{name}"), format!("{from} {to} 1"))
    };
    let opened = map("uid_map", rustix::process::geteuid().as_raw(), owner.uid)
        .and_then(|()| map("gid_map", rustix::process::getegid().as_raw(), owner.gid))
        .and_then(|()| File::open(format!("/proc/{pid}/ns/user")));
    // SAFETY: the process is a child that was not reaped.
    unsafe { libc::waitpid(pid, std::ptr::null_mut(), libc::__WALL) };
    opened
}

/// Creates the entry that hides the name in the layers below.
pub fn create_whiteout(path: &Path) -> io::Result<()> {
    Ok(rustix::fs::mknodat(CWD, path, rustix::fs::FileType::CharacterDevice, rustix::fs::Mode::empty(), 0)?)
}

pub fn set_redirect(dir: &Path, to: &str) -> io::Result<()> {
    Ok(rustix::fs::lsetxattr(dir, REDIRECT, to.as_bytes(), XattrFlags::empty())?)
}

pub fn has_redirect(dir: &Path, to: &str) -> bool {
    let mut found = vec![0_u8; to.len()];
    rustix::fs::lgetxattr(dir, REDIRECT, &mut found[..]) == Ok(to.len()) && found == to.as_bytes()
}

/// Keeps a view from taking a file of an earlier one for the lower file from which it was copied.
pub fn forget_origin(path: &Path) {
    // Most files have none.
    let _ = rustix::fs::lremovexattr(path, ORIGIN);
}
