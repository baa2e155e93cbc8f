//! The hosts of a large gang, encoded and compressed once for all of its ranks. Each rank needs the whole list,
//! so its size and the time to write it count with the square of the ranks. A worker unpacks the list when it
//! arrives, and no other code sees the packed form.

use super::instruction::{GangOrder, Instruction};
use crate::jobs::gang::RANKS_MAX;
use muster_format::{Read, Reader, Unreadable, Writer};
use std::sync::Arc;

/// Maximum size of the unpacked list. A host name has at most 253 bytes.
const UNPACKED_BYTES_MAX: usize = RANKS_MAX as usize * 1_024;

impl GangOrder {
    /// The same order for a worker of 0.4.0 or later.
    #[must_use]
    pub fn packed(&self) -> Self {
        let encoded = Writer::append(Vec::new(), &self.hosts);
        let packed_hosts = lz4_flex::block::compress_prepend_size(&encoded);
        Self { hosts: Vec::new(), port: self.port, packed_hosts }
    }

    fn unpacked(&self) -> Read<Self> {
        let (size, data) = lz4_flex::block::uncompressed_size(&self.packed_hosts).map_err(Unreadable::new)?;
        if size > UNPACKED_BYTES_MAX {
            return Err(Unreadable::new(format_args!("the hosts of a gang would have {size} bytes")));
        }
        let encoded = lz4_flex::block::decompress(data, size).map_err(Unreadable::new)?;
        Ok(Self { hosts: Reader::whole(&encoded)?, port: self.port, packed_hosts: Vec::new() })
    }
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
    use crate::workers::instruction::GangHost;

    fn gang() -> GangOrder {
        let host = |rank| GangHost { address: format!("10.1.{}.{}", rank / 256, rank % 256), slots: 8 };
        GangOrder { hosts: (0..RANKS_MAX).map(host).collect(), port: 29_500, ..GangOrder::default() }
    }

    #[test]
    fn packed_hosts_are_small_and_arrive_whole() {
        let size = |order: &GangOrder| Writer::append(Vec::new(), order).len();
        let packed = gang().packed();
        assert!(2 * size(&packed) < size(&gang()), "{} of {}", size(&packed), size(&gang()));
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
