//! The hosts of a large gang, encoded and compressed once for all of its ranks. Each rank needs the whole list,
//! so its size and the time to write it count with the square of the ranks. A worker unpacks the list when it
//! arrives, and no other code sees the packed form.

use super::host_columns::HostColumns;
use super::instruction::{GangHost, GangOrder, Instruction};
use crate::jobs::gang::RANKS_MAX;
use muster_format::{Read, Reader, Unreadable, Writer};
use std::sync::Arc;

/// Maximum size of the unpacked list. A host name has at most 253 bytes.
const UNPACKED_BYTES_MAX: usize = RANKS_MAX as usize * 1_024;
/// The default of zlib.
const DEFLATE_LEVEL: u8 = 6;

impl GangOrder {
    /// The same order with packed hosts: columns with DEFLATE.
    #[must_use]
    pub fn packed(&self) -> Self {
        let encoded = Writer::append(Vec::new(), &HostColumns::of(&self.hosts));
        let packed_hosts = miniz_oxide::deflate::compress_to_vec(&encoded, DEFLATE_LEVEL);
        Self { hosts: Vec::new(), port: self.port, packed_hosts, is_in_columns: true }
    }

    fn unpacked(&self) -> Read<Self> {
        Ok(Self { hosts: hosts_of_columns(&self.packed_hosts)?, port: self.port, ..Self::default() })
    }
}

fn hosts_of_columns(packed: &[u8]) -> Read<Vec<GangHost>> {
    let encoded = miniz_oxide::inflate::decompress_to_vec_with_limit(packed, UNPACKED_BYTES_MAX)
        .map_err(Unreadable::new)?;
    let columns: HostColumns = Reader::whole(&encoded)?;
    columns.hosts().ok_or_else(|| Unreadable::new("the hosts of a gang are incomplete"))
}

impl Instruction {
    /// Restores the hosts of a start instruction, if they are packed.
    ///
    /// # Errors
    /// The packed hosts are damaged.
    pub fn unpack_hosts(&mut self) -> Read<()> {
        if let Self::Start(order) = self
            && let Some(gang) = &mut order.launch.gang
            && !gang.packed_hosts.is_empty()
        {
            *gang = Arc::new(gang.unpacked()?);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gang() -> GangOrder {
        let host = |rank| GangHost { address: format!("10.1.{}.{}", rank / 256, rank % 256), slots: 8 };
        GangOrder { hosts: (0..RANKS_MAX).map(host).collect(), port: 29_500, ..GangOrder::default() }
    }

    #[test]
    fn packed_hosts_are_small_and_arrive_whole() {
        let size = |order: &GangOrder| Writer::append(Vec::new(), order).len();
        let packed = gang().packed();
        assert!(size(&packed) < 500, "{}", size(&packed));
        assert!(packed.unpacked() == Ok(gang()));
    }

    #[test]
    fn packed_hosts_that_are_damaged_are_an_error() {
        let mut cut = gang().packed();
        cut.packed_hosts.truncate(100);
        assert!(cut.unpacked().is_err());
        let huge = GangOrder { packed_hosts: vec![255; 8], ..GangOrder::default() };
        assert!(huge.unpacked().is_err());
    }
}
