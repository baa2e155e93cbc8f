//! The codec of all generated clients and servers: that of tonic, with smaller buffers.

use prost::Message;
use std::marker::PhantomData;
use tonic::codec::{BufferSettings, Codec};
use tonic_prost::{ProstDecoder, ProstEncoder};

/// First size of a buffer in bytes. Each call allocates one for each direction, and most messages are short.
/// With less, `BytesMut` would forget this size, and a stream would grow each further buffer from nothing.
const BUFFER_BYTES: usize = 1 << 10;
/// Messages of a stream that are ready at once are sent together up to this size in bytes, as in tonic.
const BATCH_BYTES: usize = 32 << 10;

/// Encodes `T` and decodes `U`.
pub struct SmallBuffers<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for SmallBuffers<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T, U> Codec for SmallBuffers<T, U>
where
    T: Message + Send + 'static,
    U: Message + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = ProstDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::new(BufferSettings::new(BUFFER_BYTES, BATCH_BYTES))
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::new(BufferSettings::new(BUFFER_BYTES, BATCH_BYTES))
    }
}
