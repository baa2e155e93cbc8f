//! The CPUs and GPUs that parallel steps of a script share. A step waits until enough of them are free, so that
//! a script can start more steps with `&` than fit. Each CPU and each GPU of each worker is a byte of a file, and a
//! step locks those that it uses. The kernel releases the locks when the step ends.

use crate::layout::Layout;
use crate::place::STEPS;
use std::fs::File;
use std::io::{self, Seek, Write};
use std::os::fd::AsRawFd;
use std::path::Path;

/// Positions in the file. They are beyond its end, because each step appends one byte.
const GATE: i64 = 1 << 40;
const CPUS: i64 = 1 << 41;
const GPUS: i64 = 1 << 42;
/// Distance between the positions of two workers.
const NODE: i64 = 1 << 20;

/// Numbers of CPUs and GPUs on one worker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Amount {
    pub cpus: u32,
    pub gpus: u32,
}

/// What a step has on one worker: positions among the CPUs and GPUs of the job there.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Seat {
    pub node: usize,
    pub cpus: Vec<u32>,
    pub gpus: Vec<u32>,
}

/// The file of an attempt.
#[derive(Debug)]
pub(crate) struct Slots {
    file: File,
}

/// Selects the first workers for which `seat` has what this number of processes needs.
fn select(layout: &Layout, mut seat: impl FnMut(usize, u32) -> Option<Seat>) -> Option<Vec<Seat>> {
    let mut others = layout.others.iter();
    let of = |(at, count): (usize, &u32)| match layout.needed.get(at) {
        Some(node) => seat(*node, *count),
        None => others.find_map(|node| seat(*node, *count)),
    };
    layout.counts.iter().enumerate().map(of).collect()
}

/// The seats of a step that shares them with others. `needs`: what a number of processes needs.
pub(crate) fn overlapping(layout: &Layout, needs: impl Fn(u32) -> Amount) -> Vec<Seat> {
    let seat = |node, count| {
        let Amount { cpus, gpus } = needs(count);
        Some(Seat { node, cpus: (0..cpus).collect(), gpus: (0..gpus).collect() })
    };
    select(layout, seat).unwrap_or_default()
}

impl Slots {
    /// Opens the file in the directory `dir`, and returns the number of this step, from 0.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn open(dir: &Path) -> io::Result<(Self, u64)> {
        let mut file = File::options().append(true).read(true).open(dir.join(STEPS))?;
        file.write_all(b".")?;
        // The position after an appended byte is its own end, also if other steps append at the same time.
        let number = file.stream_position()?.saturating_sub(1);
        Ok((Self { file }, number))
    }

    /// Takes the seats of a step, if enough is free. `all`: what the job has on each worker.
    pub fn take(&self, layout: &Layout, all: Amount, needs: impl Fn(u32) -> Amount) -> Option<Vec<Seat>> {
        // Two steps that each have a part of what they need would wait forever.
        if !self.set(libc::F_OFD_SETLKW, libc::F_WRLCK, GATE, 1) {
            return None;
        }
        let seats = select(layout, |node, count| {
            let (needed, offset) = (needs(count), NODE * i64::try_from(node).unwrap_or(0));
            let free = |first: i64, needed: u32, all: u32| -> Vec<u32> {
                let lock = |at: &u32| self.set(libc::F_OFD_SETLK, libc::F_WRLCK, first + i64::from(*at), 1);
                (0..all).filter(lock).take(needed as usize).collect()
            };
            let cpus = free(CPUS + offset, needed.cpus, all.cpus);
            let gpus = free(GPUS + offset, needed.gpus, all.gpus);
            if cpus.len() == needed.cpus as usize && gpus.len() == needed.gpus as usize {
                return Some(Seat { node, cpus, gpus });
            }
            self.unlock(CPUS + offset, NODE);
            self.unlock(GPUS + offset, NODE);
            None
        });
        // A length of 0 means all that follows.
        self.unlock(GATE, i64::from(seats.is_some()));
        seats
    }

    fn unlock(&self, at: i64, length: i64) {
        self.set(libc::F_OFD_SETLK, libc::F_UNLCK, at, length);
    }

    /// Sets a lock that belongs to the open file, and not to the process.
    fn set(&self, call: libc::c_int, kind: libc::c_int, at: i64, length: i64) -> bool {
        // SAFETY: an all-zero structure is valid, and the call gets its address and an open file.
        unsafe {
            let mut lock: libc::flock = std::mem::zeroed();
            lock.l_type = kind as libc::c_short;
            lock.l_whence = libc::SEEK_SET as libc::c_short;
            (lock.l_start, lock.l_len) = (at, length);
            libc::fcntl(self.file.as_raw_fd(), call, &lock) == 0
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn srun_steps_share_the_cpus_and_gpus_of_all_workers() {
        let top = tempfile::tempdir().unwrap();
        std::fs::write(top.path().join(STEPS), "").unwrap();
        let open = || Slots::open(top.path()).unwrap();
        let ((one, first), (two, second), (three, third)) = (open(), open(), open());
        assert_eq!([first, second, third], [0, 1, 2]);
        let take = |slots: &Slots, counts: &[u32]| {
            let layout = Layout { counts: counts.to_vec(), needed: Vec::new(), others: vec![0, 1] };
            let seats = slots.take(&layout, Amount { cpus: 4, gpus: 2 }, |cpus| Amount { cpus, gpus: 1 })?;
            Some(seats.into_iter().map(|seat| (seat.node, seat.gpus[0])).collect::<Vec<_>>())
        };
        assert_eq!(take(&one, &[2]), Some(vec![(0, 0)]));
        assert_eq!(take(&two, &[3]), Some(vec![(1, 0)]), "only two CPUs are free on the first worker");
        assert_eq!(take(&three, &[2, 2]), None);
        assert_eq!(take(&open().0, &[2]), Some(vec![(0, 1)]), "a step that waits has nothing");
        drop(two);
        assert_eq!(take(&three, &[2, 2]), Some(vec![(0, 1), (1, 0)]));
    }
}
