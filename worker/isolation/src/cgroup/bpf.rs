//! Small programs that the kernel runs for the processes of a cgroup v2. They are assembled by hand,
//! because a list of numbers needs no compiler.

use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};

/// Constants of `bpf(2)`: the commands load, attach and detach, and the flag that allows several programs.
const PROG_LOAD: libc::c_int = 5;
const PROG_ATTACH: libc::c_int = 8;
const PROG_DETACH: libc::c_int = 9;
const ALLOW_MULTI: u32 = 2;

/// One instruction, as in linux/bpf.h. The two registers are the halves of one byte.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Instruction {
    code: u8,
    registers: u8,
    offset: i16,
    immediate: i32,
}

pub(super) const fn op(code: u8, to: u8, from: u8, offset: i16, immediate: i32) -> Instruction {
    Instruction { code, registers: to | from << 4, offset, immediate }
}

/// `BPF_LDX | BPF_MEM | BPF_W`, `BPF_ALU64 | BPF_AND | BPF_K`, `BPF_ALU64 | BPF_MOV | BPF_K`,
/// `BPF_JMP | BPF_JNE | BPF_K`, `BPF_JMP | BPF_JEQ | BPF_K`, `BPF_JMP | BPF_EXIT`.
pub(super) const LOAD: u8 = 0x61;
pub(super) const AND: u8 = 0x57;
pub(super) const MOVE: u8 = 0xb7;
pub(super) const JUMP_NOT_EQUAL: u8 = 0x55;
pub(super) const JUMP_EQUAL: u8 = 0x15;
pub(super) const EXIT: u8 = 0x95;
/// The jumps with `BPF_JMP32`, which compare only the lower halves: the others extend the sign of the
/// immediate value.
pub(super) const JUMP_NOT_EQUAL_32: u8 = 0x56;
pub(super) const JUMP_EQUAL_32: u8 = 0x16;

/// Where the kernel runs a program.
#[derive(Clone, Copy, Debug)]
pub(super) struct Hook {
    /// `enum bpf_prog_type`.
    pub program: u32,
    /// `enum bpf_attach_type`.
    pub attach: u32,
    /// The same, for the types whose load names it; else 0.
    pub expected: u32,
}

/// A program that the kernel has accepted.
#[derive(Debug)]
pub(super) struct Program {
    fd: OwnedFd,
    attach: u32,
}

/// `union bpf_attr` for a load, up to the last used field.
#[repr(C)]
#[derive(Default)]
struct Load {
    kind: u32,
    count: u32,
    instructions: u64,
    license: u64,
    log_level: u32,
    log_size: u32,
    log: u64,
    kernel: u32,
    flags: u32,
    name: [u8; 16],
    interface: u32,
    expected: u32,
}

/// `union bpf_attr` for attaching a program.
#[repr(C)]
#[derive(Default)]
struct Attach {
    target: u32,
    program: u32,
    kind: u32,
    flags: u32,
}

impl Program {
    /// Loads a program. `name`: at most 15 bytes.
    ///
    /// # Errors
    /// The kernel rejects the program: no permission, or no such program type.
    pub fn load(hook: Hook, name: &str, code: &[Instruction]) -> io::Result<Self> {
        let mut attributes = Load {
            kind: hook.program,
            count: u32::try_from(code.len()).unwrap_or(u32::MAX),
            instructions: code.as_ptr() as u64,
            license: c"Apache-2.0".as_ptr() as u64,
            expected: hook.expected,
            ..Load::default()
        };
        // The last byte stays zero.
        attributes.name.iter_mut().take(15).zip(name.bytes()).for_each(|(to, byte)| *to = byte);
        // SAFETY: the attributes point to memory that lives until the call returns.
        let fd = unsafe { bpf(PROG_LOAD, &mut attributes)? };
        // SAFETY: the kernel returned this descriptor, and no other code owns it.
        Ok(Self { fd: unsafe { OwnedFd::from_raw_fd(fd) }, attach: hook.attach })
    }

    /// Attaches the program to a cgroup, in addition to the programs that are already attached.
    ///
    /// # Errors
    /// Errors of the kernel.
    pub fn attach(&self, group: &OwnedFd) -> io::Result<()> {
        self.command(PROG_ATTACH, group, ALLOW_MULTI)
    }

    /// Detaches the program.
    ///
    /// # Errors
    /// Errors of the kernel.
    pub fn detach(&self, group: &OwnedFd) -> io::Result<()> {
        self.command(PROG_DETACH, group, 0)
    }

    fn command(&self, command: libc::c_int, group: &OwnedFd, flags: u32) -> io::Result<()> {
        let number = |fd: &OwnedFd| fd.as_raw_fd().cast_unsigned();
        let mut attributes =
            Attach { target: number(group), program: number(&self.fd), kind: self.attach, flags };
        // SAFETY: the attributes contain only integers.
        unsafe { bpf(command, &mut attributes).map(|_| ()) }
    }
}

/// Calls `bpf(2)`.
///
/// # Safety
/// All addresses in `attributes` must be valid for `command`.
unsafe fn bpf<T>(command: libc::c_int, attributes: &mut T) -> io::Result<libc::c_int> {
    // SAFETY: the caller guarantees that the attributes are valid.
    let result =
        unsafe { libc::syscall(libc::SYS_bpf, command, std::ptr::from_mut(attributes), size_of::<T>()) };
    if result < 0 {
        return Err(io::Error::last_os_error());
    }
    libc::c_int::try_from(result).map_err(io::Error::other)
}

/// Executes a program as the kernel would, for the instructions above. `context`: its first argument.
#[cfg(test)]
pub(super) fn run(code: &[Instruction], context: &[u32]) -> i32 {
    let mut registers = [0i64; 6];
    let mut at = 0usize;
    loop {
        let Instruction { code: op, registers: halves, offset, immediate } = code[at];
        let (to, value) = (usize::from(halves & 15), i64::from(immediate.cast_unsigned()));
        at += 1;
        let mut jump = |taken: bool| {
            if taken {
                at = at.checked_add_signed(offset.into()).unwrap();
            }
        };
        match op {
            LOAD => registers[to] = i64::from(context[usize::try_from(offset).unwrap() / 4]),
            AND => registers[to] &= value,
            MOVE => registers[to] = value,
            JUMP_NOT_EQUAL | JUMP_NOT_EQUAL_32 => jump(registers[to] != value),
            JUMP_EQUAL | JUMP_EQUAL_32 => jump(registers[to] == value),
            EXIT => return i32::try_from(registers[0]).unwrap(),
            other => panic!("{other:#x} is not an instruction of ours"),
        }
    }
}
