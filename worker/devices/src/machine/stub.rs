//! Creates a shared library in memory whose symbols are functions of this program.
//!
//! The wrapper of NVML only takes a path for the loader. This program cannot export NVML's names itself,
//! because the loader would then prefer them inside of NVIDIA's library too. So the library is an ELF file
//! without code: each symbol is absolute, and its value is the address of an entry in `calls`.

use super::calls::{self, CALLS, Call, Responder};
use super::file::MachineError;
use nvml_wrapper_sys::bindings::NvmlLib;
use rustix::fs::MemfdFlags;
use std::io::{Error, Write};
use std::os::fd::IntoRawFd;
use std::path::PathBuf;
use std::sync::Arc;

/// `e_machine`. The loader refuses the file on other architectures.
const MACHINE: u64 = if cfg!(target_arch = "aarch64") { 183 } else { 62 };
const HEADER: u64 = 64;
const SEGMENT: u64 = 56;
const SYMBOL: u64 = 24;
/// Where the dynamic section and the symbols begin, after three segments and six dynamic entries.
const DYNAMIC: u64 = HEADER + 3 * SEGMENT;
const SYMBOLS: u64 = DYNAMIC + 6 * 16;

/// A library whose calls go to `responder`. It has the functions for which `has` is true, and exists until
/// this process ends.
pub fn create(responder: &Arc<dyn Responder>, has: impl Fn(&Call) -> bool) -> Result<PathBuf, MachineError> {
    let entries = calls::connect(responder).ok_or(MachineError::TooMany)?;
    let all = CALLS.iter().zip(entries).filter(|(call, _)| has(call));
    let symbols: Vec<(&str, usize)> = all.map(|(call, address)| (call.name, address)).collect();
    load(&symbols).map_err(MachineError::Stub)
}

fn load(symbols: &[(&str, usize)]) -> std::io::Result<PathBuf> {
    let mut file = std::fs::File::from(rustix::fs::memfd_create("nvml", MemfdFlags::CLOEXEC)?);
    file.write_all(&elf(symbols))?;
    let path = PathBuf::from(format!("/proc/self/fd/{}", file.into_raw_fd()));
    // SAFETY: the library has no initializers.
    let library = unsafe { NvmlLib::new(&path) }.map_err(Error::other)?;
    // Loaders other than glibc 2.28 or later move absolute symbols, and the first call would crash.
    if symbols.iter().any(|(name, address)| address_of(&library, name) != Some(*address)) {
        return Err(Error::other("the loader does not support absolute symbols"));
    }
    Ok(path)
}

/// The address of a function in a library.
pub fn address_of(library: &NvmlLib, name: &str) -> Option<usize> {
    // SAFETY: the symbol is only used as an address.
    unsafe { library.__library.get::<*const ()>(name.as_bytes()) }.ok().map(|symbol| *symbol as usize)
}

/// Appends numbers, each with its size in bytes.
fn put(bytes: &mut Vec<u8>, sizes: &[usize], numbers: &[u64]) {
    for (size, number) in sizes.iter().zip(numbers) {
        bytes.extend(&number.to_le_bytes()[..*size]);
    }
}

/// The file: header, segments, dynamic section, symbols, hash table and names.
fn elf(symbols: &[(&str, usize)]) -> Vec<u8> {
    // The first symbol and the first name are empty.
    let count = symbols.len() as u64 + 1;
    let hashes = SYMBOLS + count * SYMBOL;
    let names = hashes + (3 + count) * 4;
    let names_size = 1 + symbols.iter().map(|(name, _)| name.len() as u64 + 1).sum::<u64>();
    let size = names + names_size;
    // 1. `Elf64_Ehdr` of a shared object, little-endian and without sections.
    let mut bytes = b"\x7fELF\x02\x01\x01\0\0\0\0\0\0\0\0\0".to_vec();
    let header = [3, MACHINE, 1, 0, HEADER, 0, 0, HEADER, SEGMENT, 3, 0, 0, 0];
    put(&mut bytes, &[2, 2, 4, 8, 8, 8, 4, 2, 2, 2, 2, 2, 2], &header);
    // 2. `PT_LOAD`, `PT_DYNAMIC`, and `PT_GNU_STACK`, without which the stacks become executable.
    for [kind, at, size, alignment] in
        [[1, 0, size, 1 << 16], [2, DYNAMIC, SYMBOLS - DYNAMIC, 8], [0x6474_e551, 0, 0, 16]]
    {
        let read_write = 6;
        put(&mut bytes, &[4, 4, 8, 8, 8, 8, 8, 8], &[kind, read_write, at, at, at, size, size, alignment]);
    }
    // 3. `DT_HASH`, `DT_STRTAB`, `DT_SYMTAB`, `DT_STRSZ`, `DT_SYMENT` and `DT_NULL`.
    for entry in [[4, hashes], [5, names], [6, SYMBOLS], [10, names_size], [11, SYMBOL], [0, 0]] {
        put(&mut bytes, &[8, 8], &entry);
    }
    // 4. Global functions in the section `SHN_ABS`.
    bytes.extend([0; SYMBOL as usize]);
    let mut name_at = 1;
    for (name, address) in symbols {
        put(&mut bytes, &[4, 1, 1, 2, 8, 8], &[name_at, 0x12, 0, 0xfff1, *address as u64, 0]);
        name_at += name.len() as u64 + 1;
    }
    // 5. A single bucket, whose chain leads from the last symbol to the first.
    put(&mut bytes, &[4, 4, 4], &[1, count, count - 1]);
    (0..count).for_each(|symbol| put(&mut bytes, &[4], &[symbol.saturating_sub(1)]));
    bytes.push(0);
    bytes.extend(symbols.iter().flat_map(|(name, _)| name.bytes().chain([0])));
    bytes
}
