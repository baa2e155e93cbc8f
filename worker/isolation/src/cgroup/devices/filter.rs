//! The device filter for cgroup v2: a `BPF_PROG_TYPE_CGROUP_DEVICE` program.
//!
//! ```text
//!  r2 = type of the device; not a character device → allow
//!  r3 = major, r4 = minor; for each denied node: both equal → deny
//!  allow
//! ```

use std::io;
use std::os::fd::OwnedFd;

use super::Node;
use crate::cgroup::bpf::{AND, EXIT, Hook, Instruction, JUMP_EQUAL, JUMP_NOT_EQUAL, LOAD, MOVE, Program, op};

/// `BPF_PROG_TYPE_CGROUP_DEVICE`, `BPF_CGROUP_DEVICE`.
const DEVICES: Hook = Hook { program: 15, attach: 6, expected: 0 };

/// The lower half of `access_type` for a character device.
const CHARACTER: i32 = 2;
/// Maximum number of nodes. A jump reaches 32,767 instructions, and each node takes two.
const NODES_MAX: usize = 4096;

fn assemble(denied: &[Node]) -> Vec<Instruction> {
    let body = i16::try_from(2 * denied.len()).unwrap_or(i16::MAX);
    let mut code = vec![
        op(LOAD, 2, 1, 0, 0),
        op(AND, 2, 0, 0, 0xffff),
        op(JUMP_NOT_EQUAL, 2, 0, body + 2, CHARACTER),
        op(LOAD, 3, 1, 4, 0),
        op(LOAD, 4, 1, 8, 0),
    ];
    for (n, node) in (0i16..).zip(denied) {
        code.push(op(JUMP_NOT_EQUAL, 3, 0, 1, node.major.cast_signed()));
        // Jumps over the remaining nodes and the two instructions that allow the access.
        code.push(op(JUMP_EQUAL, 4, 0, body - 2 * n, node.minor.cast_signed()));
    }
    code.extend([op(MOVE, 0, 0, 0, 1), op(EXIT, 0, 0, 0, 0)]);
    // The verifier rejects unreachable instructions.
    if !denied.is_empty() {
        code.extend([op(MOVE, 0, 0, 0, 0), op(EXIT, 0, 0, 0, 0)]);
    }
    code
}

/// A program that the kernel has accepted.
#[derive(Debug)]
pub struct Filter(Program);

impl Filter {
    /// Loads a program that denies access to these nodes.
    ///
    /// # Errors
    /// The kernel rejects the program: no permission, no such program type, or too many nodes.
    pub fn load(denied: &[Node]) -> io::Result<Self> {
        if denied.len() > NODES_MAX {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "too many device nodes for a filter"));
        }
        Program::load(DEVICES, "muster_devices", &assemble(denied)).map(Self)
    }

    /// Attaches the program to a cgroup, in addition to the programs that are already attached.
    ///
    /// # Errors
    /// Errors of the kernel.
    pub fn attach(&self, group: &OwnedFd) -> io::Result<()> {
        self.0.attach(group)
    }

    /// Detaches the program.
    ///
    /// # Errors
    /// Errors of the kernel.
    pub fn detach(&self, group: &OwnedFd) -> io::Result<()> {
        self.0.detach(group)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cgroup::bpf::run;

    #[test]
    fn device_filter_denies_exactly_the_listed_devices() {
        let denied =
            [Node { major: 195, minor: 1 }, Node { major: 195, minor: 255 }, Node { major: 511, minor: 0 }];
        let code = assemble(&denied);
        // The upper half of the type requests reading and writing.
        let ask = |kind: u32, major, minor| run(&code, &[6 << 16 | kind, major, minor]);
        for (kind, major, minor, allowed) in [
            (2, 195, 1, 0),
            (2, 195, 255, 0),
            (2, 511, 0, 0),
            (2, 195, 0, 1),
            (2, 511, 1, 1),
            (2, 1, 255, 1),
            // A block device with the same numbers.
            (1, 195, 1, 1),
        ] {
            assert_eq!(ask(kind, major, minor), allowed, "{kind} {major}:{minor}");
        }
        assert_eq!(run(&assemble(&[]), &[2, 195, 0]), 1);
    }

    #[test]
    fn device_filter_is_accepted_by_the_kernel() {
        let nodes: Vec<Node> = (0..64).map(|minor| Node { major: 195, minor }).collect();
        match Filter::load(&nodes).and_then(|_| Filter::load(&[])) {
            Ok(_) => {}
            Err(e) if matches!(e.raw_os_error(), Some(libc::EPERM | libc::ENOSYS)) => {
                muster_skip::skip(format_args!("this user may not load programs: {e}"));
            }
            Err(e) => panic!("the verifier refuses the program: {e}"),
        }
        assert!(Filter::load(&vec![nodes[0]; NODES_MAX + 1]).is_err());
    }
}
