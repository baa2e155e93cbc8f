//! Joins the headers and small files of an archive, because both ends of a connection pay for each piece of a body.

use super::Download;
use bytes::{Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt, stream};
use muster_node::store::StoreError;

/// Minimum size of each piece but the last, bytes.
const PIECE_BYTES: usize = 64 << 10;

/// The same bytes in fewer pieces.
pub(super) fn in_large_pieces(parts: Download) -> Download {
    let pieces = stream::try_unfold(parts.fuse().boxed(), |mut parts| async move {
        let piece = next_piece(&mut parts).await?;
        Ok::<_, StoreError>((!piece.is_empty()).then_some((piece, parts)))
    });
    pieces.boxed()
}

/// Empty at the end.
async fn next_piece(parts: &mut Download) -> Result<Bytes, StoreError> {
    let mut piece = BytesMut::new();
    while piece.len() < PIECE_BYTES
        && let Some(part) = parts.try_next().await?
    {
        if piece.is_empty() && part.len() >= PIECE_BYTES {
            return Ok(part);
        }
        piece.extend_from_slice(&part);
    }
    Ok(piece.freeze())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn archive_pieces_join_small_parts_and_keep_large_ones() {
        let sizes = [0_usize, 512, 40 << 10, 40 << 10, 1 << 20, 3, 0];
        let parts = sizes.map(|size| Bytes::from(vec![size as u8; size]));
        let download = stream::iter(parts.clone().map(Ok::<Bytes, StoreError>)).boxed();
        let pieces: Vec<Bytes> = in_large_pieces(download).try_collect().await.expect("read");
        assert_eq!(pieces.iter().map(Bytes::len).collect::<Vec<_>>(), [(80 << 10) + 512, 1 << 20, 3]);
        assert!(pieces.concat() == parts.concat());
    }
}
