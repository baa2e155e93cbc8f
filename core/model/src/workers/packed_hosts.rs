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

/// How the hosts are packed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HostPacking {
    /// The list with LZ4. This ends with the release that no longer runs beside 0.4.0.
    List,
    /// Columns with DEFLATE, from cluster version 5.
    Columns,
}

impl GangOrder {
    /// The same order for a worker that knows this packing.
    #[must_use]
    pub fn packed(&self, packing: HostPacking) -> Self {
        let packed_hosts = match packing {
            HostPacking::List => {
                lz4_flex::block::compress_prepend_size(&Writer::append(Vec::new(), &self.hosts))
            }
            HostPacking::Columns => {
                let encoded = Writer::append(Vec::new(), &HostColumns::of(&self.hosts));
                miniz_oxide::deflate::compress_to_vec(&encoded, DEFLATE_LEVEL)
            }
        };
        Self {
            hosts: Vec::new(),
            port: self.port,
            packed_hosts,
            is_in_columns: packing == HostPacking::Columns,
        }
    }

    fn unpacked(&self) -> Read<Self> {
        let hosts = if self.is_in_columns {
            hosts_of_columns(&self.packed_hosts)?
        } else {
            hosts_of_list(&self.packed_hosts)?
        };
        Ok(Self { hosts, port: self.port, ..Self::default() })
    }
}

fn hosts_of_list(packed: &[u8]) -> Read<Vec<GangHost>> {
    let (size, data) = lz4_flex::block::uncompressed_size(packed).map_err(Unreadable::new)?;
    if size > UNPACKED_BYTES_MAX {
        return Err(Unreadable::new(format_args!("the hosts of a gang would have {size} bytes")));
    }
    Reader::whole(&lz4_flex::block::decompress(data, size).map_err(Unreadable::new)?)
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
        for (packing, limit) in [(HostPacking::List, size(&gang()) / 2), (HostPacking::Columns, 500)] {
            let packed = gang().packed(packing);
            assert!(size(&packed) < limit, "{packing:?}: {}", size(&packed));
            assert!(packed.unpacked() == Ok(gang()));
        }
    }

    #[test]
    fn packed_hosts_that_are_damaged_are_an_error() {
        for packing in [HostPacking::List, HostPacking::Columns] {
            let mut cut = gang().packed(packing);
            cut.packed_hosts.truncate(100);
            assert!(cut.unpacked().is_err());
        }
        let huge = GangOrder { packed_hosts: vec![255; 8], ..GangOrder::default() };
        assert!(huge.unpacked().is_err());
    }
}
