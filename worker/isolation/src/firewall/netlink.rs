//! The messages of `nf_tables`, so that a worker needs no program `nft`. The numbers are those of
//! linux/netfilter/nf_tables.h. Out of scope: which rules a port gets.

use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};
use std::io;
use std::time::Duration;

/// Encoded attributes. An expression of a rule is one.
pub(super) type Encoded = Vec<u8>;

/// `enum nf_tables_msg_types`.
#[derive(Clone, Copy)]
enum Command {
    NewTable = 0,
    DeleteTable = 2,
    NewChain = 3,
    NewRule = 6,
    DeleteRules = 8,
    NewSet = 9,
    NewElements = 12,
    DeleteElements = 14,
}

/// `enum nf_inet_hooks`.
#[derive(Clone, Copy)]
pub(super) enum Hook {
    Input = 1,
    Output = 3,
}

/// `enum nft_meta_keys`.
#[derive(Clone, Copy)]
pub(super) enum Meta {
    OutputInterface = 5,
    User = 10,
    Family = 15,
    Protocol = 16,
}

/// `enum nft_payload_bases`.
#[derive(Clone, Copy)]
pub(super) enum Header {
    Network = 1,
    Transport = 2,
}

/// `enum nft_cmp_ops`.
#[derive(Clone, Copy)]
pub(super) enum Is {
    Equal = 0,
    AtMost = 3,
    AtLeast = 5,
}

/// `enum nft_dynset_ops`.
#[derive(Clone, Copy)]
pub(super) enum SetChange {
    Update = 1,
    Delete = 2,
}

/// A set whose elements expire.
#[derive(Clone, Copy)]
pub(super) struct Set {
    pub name: &'static str,
    /// The type of a key, with which `nft list ruleset` prints it.
    pub kind: u32,
    pub key_bytes: u32,
}

const SUBSYSTEM: u16 = 10;
const BATCH_BEGIN: u16 = 16;
const BATCH_END: u16 = 17;
/// The family for both IPv4 and IPv6.
const INET: u8 = 1;
/// Flags of a message.
const REQUEST: u16 = 1;
const ACKNOWLEDGE: u16 = 4;
const CREATE: u16 = 0x400;
const APPEND: u16 = 0x800;
/// Size of `struct nlmsghdr`, and of `struct nfgenmsg` after it.
const HEADER_BYTES: usize = 16;
const FAMILY_BYTES: usize = 4;
const NESTED: u16 = 0x8000;
/// The first register of 4 bytes. A longer value fills the following ones.
const REGISTER: u32 = 8;
/// `NFT_SET_TIMEOUT | NFT_SET_EVAL`, and the most elements of a set.
const SET_FLAGS: u32 = 0x30;
const SET_SIZE: u32 = 65_535;

fn attribute(kind: u16, value: &[u8]) -> Encoded {
    let length = u16::try_from(4 + value.len()).expect("the largest attribute is one rule");
    let mut bytes = [&length.to_ne_bytes()[..], &kind.to_ne_bytes()[..], value].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

fn nested(kind: u16, parts: &[Encoded]) -> Encoded {
    attribute(kind | NESTED, &parts.concat())
}

fn number(kind: u16, value: u32) -> Encoded {
    attribute(kind, &value.to_be_bytes())
}

fn time(kind: u16, value: Duration) -> Encoded {
    attribute(kind, &u64::try_from(value.as_millis()).unwrap_or(u64::MAX).to_be_bytes())
}

fn text(kind: u16, value: &str) -> Encoded {
    attribute(kind, &[value.as_bytes(), &[0][..]].concat())
}

fn data(kind: u16, value: &[u8]) -> Encoded {
    nested(kind, &[attribute(1, value)])
}

fn expression(name: &str, parts: &[Encoded]) -> Encoded {
    nested(1, &[text(1, name), nested(2, parts)])
}

/// Loads a property of the packet, in the byte order of the machine.
pub(super) fn meta(key: Meta) -> Encoded {
    expression("meta", &[number(1, REGISTER), number(2, key as u32)])
}

/// Loads bytes of the packet, behind `loaded` bytes that stay.
pub(super) fn load(loaded: u32, header: Header, offset: u32, length: u32) -> Encoded {
    let register = REGISTER + loaded / 4;
    expression(
        "payload",
        &[number(1, register), number(2, header as u32), number(3, offset), number(4, length)],
    )
}

/// Keeps these bits of what is loaded.
pub(super) fn mask(bits: &[u8]) -> Encoded {
    let length = number(3, bits.len() as u32);
    let flipped = data(5, &vec![0; bits.len()]);
    expression("bitwise", &[number(1, REGISTER), number(2, REGISTER), length, data(4, bits), flipped])
}

/// Turns the loaded number of 4 bytes into network byte order, in which its bytes compare as the number does.
pub(super) fn to_network_order() -> Encoded {
    expression(
        "byteorder",
        &[number(1, REGISTER), number(2, REGISTER), number(3, 1), number(4, 4), number(5, 4)],
    )
}

/// The rule goes on if what is loaded compares so with the value.
pub(super) fn compare(is: Is, value: &[u8]) -> Encoded {
    expression("cmp", &[number(1, REGISTER), number(2, is as u32), data(3, value)])
}

/// The rule goes on if what is loaded is in the set.
pub(super) fn is_in(set: Set) -> Encoded {
    expression("lookup", &[text(1, set.name), number(2, REGISTER)])
}

pub(super) fn change(set: Set, change: SetChange) -> Encoded {
    expression("dynset", &[text(1, set.name), number(3, change as u32), number(4, REGISTER)])
}

fn verdict(parts: &[Encoded]) -> Encoded {
    expression("immediate", &[number(1, 0), nested(2, &[nested(2, parts)])])
}

/// Ends the chains of this table. Those of a firewall still see the packet.
pub(super) fn accept() -> Encoded {
    verdict(&[number(1, 1)])
}

pub(super) fn go_to(chain: &str) -> Encoded {
    verdict(&[number(1, (-4_i32).cast_unsigned()), text(2, chain)])
}

/// Answers with a TCP reset.
pub(super) fn reset() -> Encoded {
    expression("reject", &[number(1, 1)])
}

/// Changes of one table, which the kernel applies together or not at all.
pub(super) struct Batch {
    table: String,
    /// Command, flags and attributes.
    messages: Vec<(Command, u16, Encoded)>,
}

impl Batch {
    /// Creates the table unless it exists, and removes its rules. Its sets and chains stay.
    pub fn new(table: String) -> Self {
        let mut batch = Self { table, messages: Vec::new() };
        batch.add(Command::NewTable, CREATE, &[]);
        batch.add(Command::DeleteRules, 0, &[]);
        batch
    }

    fn add(&mut self, command: Command, flags: u16, parts: &[Encoded]) {
        self.messages.push((command, flags, [text(1, &self.table), parts.concat()].concat()));
    }

    pub fn delete_table(&mut self) {
        self.add(Command::DeleteTable, 0, &[]);
    }

    /// An element that a rule adds lasts for `life`.
    pub fn set(&mut self, set: Set, life: Duration) {
        let id = number(10, self.messages.len() as u32);
        let kind = number(4, set.kind);
        let length = number(5, set.key_bytes);
        let size = nested(9, &[number(1, SET_SIZE)]);
        let parts = [text(2, set.name), number(3, SET_FLAGS), kind, length, size, id, time(11, life)];
        self.add(Command::NewSet, CREATE, &parts);
    }

    /// Makes `key` the only element of the set, for this time.
    pub fn only_element(&mut self, set: Set, key: &[u8], life: Duration) {
        self.add(Command::DeleteElements, 0, &[text(2, set.name)]);
        let element = nested(1, &[data(1, key), time(4, life)]);
        self.add(Command::NewElements, CREATE, &[text(2, set.name), nested(3, &[element])]);
    }

    /// Without a hook, only other chains lead to it.
    pub fn chain(&mut self, name: &str, hook: Option<Hook>) {
        let mut parts = vec![text(3, name)];
        if let Some(hook) = hook {
            parts.extend([nested(4, &[number(1, hook as u32), number(2, 0)]), text(7, "filter")]);
        }
        self.add(Command::NewChain, CREATE, &parts);
    }

    pub fn rule(&mut self, chain: &str, expressions: &[Encoded]) {
        self.add(Command::NewRule, CREATE | APPEND, &[text(2, chain), nested(4, expressions)]);
    }

    /// # Errors
    /// The process lacks `CAP_NET_ADMIN`, or the kernel lacks `nf_tables` or one of its expressions.
    pub fn apply(self) -> io::Result<()> {
        let mut bytes = message(BATCH_BEGIN, 0, (0, SUBSYSTEM), &[]);
        for (at, (command, flags, attributes)) in self.messages.iter().enumerate() {
            // The kernel answers each failed message anyway, so the first answer is the result.
            let flags = if at + 1 == self.messages.len() { flags | ACKNOWLEDGE } else { *flags };
            bytes.extend(message((SUBSYSTEM << 8) | *command as u16, flags, (INET, 0), attributes));
        }
        bytes.extend(message(BATCH_END, 0, (0, SUBSYSTEM), &[]));
        let protocol = Some(netlink::NETFILTER);
        let socket =
            net::socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, protocol)?;
        net::send(&socket, &bytes, SendFlags::empty())?;
        // The kernel has answered when `send` returns. The error number follows the header.
        let mut answer = [0_u8; HEADER_BYTES + 4];
        net::recv(&socket, &mut answer[..], RecvFlags::DONTWAIT)?;
        let [.., a, b, c, d] = answer;
        match i32::from_ne_bytes([a, b, c, d]) {
            0 => Ok(()),
            error => Err(io::Error::from_raw_os_error(-error)),
        }
    }
}

fn message(kind: u16, flags: u16, (family, resource): (u8, u16), attributes: &[u8]) -> Vec<u8> {
    let length = (HEADER_BYTES + FAMILY_BYTES + attributes.len()) as u32;
    let mut bytes = length.to_ne_bytes().to_vec();
    bytes.extend(kind.to_ne_bytes());
    bytes.extend((flags | REQUEST).to_ne_bytes());
    bytes.resize(HEADER_BYTES, 0);
    bytes.extend([family, 0]);
    bytes.extend(resource.to_be_bytes());
    bytes.extend(attributes);
    bytes
}
