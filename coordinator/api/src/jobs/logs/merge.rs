//! Merges stdout and stderr of a rank into the order in which they were written, by the times that the
//! worker recorded. The output of older workers has no times: its stdout is sent first, and new output of
//! running attempts in turns.

use super::attempts::One;
use super::out::disconnected;
use super::stored::conclude;
use super::{LogItem, LogQuery, Piece, Sink};
use crate::service::Service;
use futures::FutureExt;
use muster_model::jobs::log_times::LogTime;
use muster_node::error::ApiError;
use std::time::Duration;
use tokio::sync::mpsc;

/// Number of pieces of each stream that wait for the other one. They stay in memory while the reader pauses,
/// and a job can have thousands of running attempts.
const QUEUED: usize = 4;
/// Size from which a piece is part of a backlog, in bytes. Workers send pieces of 64 KiB.
const BACKLOG: usize = 32 << 10;
/// How long new output of a running attempt waits for earlier output of the other stream. Workers look
/// for new output every 20 ms.
const HOLD: Duration = Duration::from_millis(50);

type Item = Result<LogItem, ApiError>;

impl Service {
    /// Sends the requested output of one rank of an attempt. Returns whether that was all of it.
    pub(super) async fn send_output(
        &self,
        one: One,
        query: &LogQuery,
        sink: &Sink,
    ) -> Result<bool, ApiError> {
        match (query.stdout, query.stderr) {
            (false, false) => return Ok(true),
            (true, true) => {}
            (_, stderr) => {
                let reach = self.send_stream(one, stderr, query, sink).await?;
                return Ok(conclude(reach, one, query, sink).await);
            }
        }
        let hold = (query.follow && self.lives(one)).then_some(HOLD);
        let ((to_out, out), (to_err, err)) = (mpsc::channel(QUEUED), mpsc::channel(QUEUED));
        // Each stream closes its channel at its end.
        let send_out = async move { self.send_stream(one, false, query, &to_out).await };
        let send_err = async move { self.send_stream(one, true, query, &to_err).await };
        let (merged, out, err) = tokio::join!(merge([out, err], hold, sink), send_out, send_err);
        merged?;
        let reach = out?.max(err?);
        Ok(conclude(reach, one, query, sink).await)
    }
}

/// One of the two streams.
struct Side {
    items: mpsc::Receiver<Item>,
    /// The next item to send.
    head: Option<Item>,
    has_ended: bool,
}

impl Side {
    fn new(items: mpsc::Receiver<Item>) -> Self {
        Self { items, head: None, has_ended: false }
    }

    /// Waits until the next item is known. It can be cancelled without losing an item.
    async fn fill(&mut self) {
        if self.head.is_none() && !self.has_ended {
            self.head = self.items.recv().await;
            self.has_ended = self.head.is_none();
        }
    }

    fn piece(&self) -> Option<&Piece> {
        match &self.head {
            Some(Ok(LogItem::Piece(piece))) => Some(piece),
            _ => None,
        }
    }
}

/// Sends the items of stdout and stderr in order. `hold`: how long to wait for a stream without new
/// output. `None` if both streams end.
async fn merge(
    streams: [mpsc::Receiver<Item>; 2],
    hold: Option<Duration>,
    sink: &Sink,
) -> Result<(), ApiError> {
    let [mut out, mut err] = streams.map(Side::new);
    // The stream whose last line is not finished.
    let mut in_line = None;
    // The stream that continues if its output has no times.
    let mut turn = 0;
    // Number of items that arrived while the other stream was silent. They do not wait again.
    let mut free = 0;
    loop {
        // 1. Wait for the next output.
        if let Some(hold) = hold {
            tokio::select! {
                () = out.fill(), if !out.has_ended => {}
                () = err.fill(), if !err.has_ended => {}
                else => {}
            }
            let both = async { tokio::join!(out.fill(), err.fill()) };
            if free > 0 {
                let _ = both.now_or_never();
            } else if tokio::time::timeout(hold, both).await.is_err() {
                free = 1 + out.items.len() + err.items.len();
            }
        } else {
            tokio::join!(out.fill(), err.fill());
        }
        // 2. Send notes and errors at once.
        let mut has_sent = false;
        for side in [&mut out, &mut err] {
            if side.piece().is_none()
                && let Some(item) = side.head.take()
            {
                sink.send(item).await.map_err(|_| disconnected())?;
                has_sent = true;
            }
        }
        if has_sent {
            continue;
        }
        // 3. Send the earlier output.
        let turn_now = hold.map(|_| turn);
        let Some((which, length)) = next([out.piece(), err.piece()], in_line, turn_now) else {
            if out.has_ended && err.has_ended {
                return Ok(());
            }
            continue;
        };
        let side = if which == 0 { &mut out } else { &mut err };
        let Some(Ok(LogItem::Piece(mut piece))) = side.head.take() else { continue };
        if length < piece.bytes.len() {
            let first = piece.split_to(length);
            side.head = Some(Ok(LogItem::Piece(std::mem::replace(&mut piece, first))));
        } else if piece.bytes.len() < BACKLOG {
            // The other stream would have sent its backlog by now.
            free = free.saturating_sub(1);
        }
        in_line = (piece.bytes.last() != Some(&b'\n')).then_some(which);
        turn = 1 - which;
        sink.send(Ok(LogItem::Piece(piece))).await.map_err(|_| disconnected())?;
    }
}

impl Piece {
    /// Removes the first `length` bytes and returns them.
    fn split_to(&mut self, length: usize) -> Self {
        let (offset, end) = (self.offset, self.offset + length as u64);
        let later = self.times.partition_point(|time| time.offset < end);
        let rest = self.times.split_off(later);
        let times = std::mem::replace(&mut self.times, rest);
        // The rest begins with a time of its own.
        if let Some(last) = times.last()
            && self.times.first().is_none_or(|first| first.offset > end)
        {
            self.times.insert(0, LogTime { offset: end, ..*last });
        }
        let bytes = self.bytes.split_to(length);
        self.offset = end;
        Self { task: self.task.clone(), offset, bytes, times, ..*self }
    }
}

/// The stream that continues (0 is stdout), and how many bytes of its piece come before the other one.
/// Lines are not divided. `turn` is the stream that continues if one of them has no times, so that a busy
/// stdout does not hold back stderr. `None` without any output.
fn next(pieces: [Option<&Piece>; 2], in_line: Option<usize>, turn: Option<usize>) -> Option<(usize, usize)> {
    let [out, err] = match pieces {
        [None, None] => return None,
        [Some(out), None] => return Some((0, out.bytes.len())),
        [None, Some(err)] => return Some((1, err.bytes.len())),
        [Some(out), Some(err)] => [out, err],
    };
    let start = |piece: &Piece| piece.times.first().filter(|t| t.offset == piece.offset).map(|t| t.unix_us);
    let turn = turn.filter(|_| start(out).is_none() || start(err).is_none());
    let starts = [start(out).unwrap_or(0), start(err).unwrap_or(u64::MAX)];
    let first = turn.unwrap_or(usize::from(starts[1] < starts[0]));
    let continues = |which: &usize| next_break(&[out, err][*which].bytes, 0) > 0;
    let which = in_line.filter(continues).unwrap_or(first);
    let (piece, other) = ([out, err][which], 1 - which);
    let later = piece.times.iter().find(|time| (time.unix_us, which) > (starts[other], other));
    let until = later.map(|time| usize::try_from(time.offset - piece.offset).unwrap_or(usize::MAX));
    // If it is the turn of the other stream, this one only ends its line.
    let until = until.or(turn.filter(|turn| *turn == other).map(|_| 0));
    Some((which, until.map_or(piece.bytes.len(), |at| next_break(&piece.bytes, at.max(1)))))
}

/// The first position from `from` on at which another stream may continue: after a line, and before a
/// carriage return, with which a progress bar begins again.
fn next_break(bytes: &[u8], from: usize) -> usize {
    let is_break = |at: &usize| {
        let is_after_line = at.checked_sub(1).is_some_and(|before| bytes[before] == b'\n');
        is_after_line || (bytes[*at] == b'\r' && bytes.get(at + 1) != Some(&b'\n'))
    };
    (from..bytes.len()).find(is_break).unwrap_or(bytes.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    fn piece(stderr: bool, offset: u64, bytes: &[u8], times: Vec<LogTime>) -> Item {
        let bytes = Bytes::copy_from_slice(bytes);
        let task = "t".into();
        Ok(LogItem::Piece(Piece { task, index: None, attempt: 1, rank: None, stderr, offset, bytes, times }))
    }

    /// Merges what was written: whether it is stderr, the time and the text. `size`: bytes of a piece.
    async fn merged(written: &[(bool, u64, String)], size: usize, hold: Option<Duration>) -> Vec<Piece> {
        let streams = [false, true].map(|stderr| {
            let (mut text, mut times) = (String::new(), Vec::new());
            for (_, unix_us, part) in written.iter().filter(|(is_stderr, ..)| *is_stderr == stderr) {
                times.push(LogTime { offset: text.len() as u64, unix_us: *unix_us });
                text.push_str(part);
            }
            let (send, items) = mpsc::channel(text.len() + 1);
            for (number, bytes) in text.as_bytes().chunks(size).enumerate() {
                let offset = (number * size) as u64;
                let end = offset + bytes.len() as u64;
                let times = muster_model::jobs::log_times::within(&times, offset, end);
                send.try_send(piece(stderr, offset, bytes, times)).expect("there is room");
            }
            items
        });
        let (sink, mut items) = mpsc::channel(100_000);
        merge(streams, hold, &sink).await.expect("merged");
        drop(sink);
        let mut all = Vec::new();
        while let Some(Ok(LogItem::Piece(piece))) = items.recv().await {
            all.push(piece);
        }
        all
    }

    fn text<'a>(pieces: impl Iterator<Item = &'a Piece>) -> String {
        pieces.map(|piece| std::str::from_utf8(&piece.bytes).expect("text")).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn log_streams_are_merged_in_the_order_of_their_times() {
        let written: Vec<(bool, u64, String)> = [
            (true, 1, "e1\n"),
            (false, 2, "o1\no"),
            (true, 3, "\r10%"),
            (false, 4, "2\n"),
            (true, 5, "\r20%"),
            (false, 5, "o3\n"),
            (true, 6, "\n"),
        ]
        .map(|(stderr, time, text)| (stderr, time, text.to_owned()))
        .into();
        for hold in [None, Some(HOLD)] {
            for size in [3, 100] {
                let pieces = merged(&written, size, hold).await;
                assert_eq!(text(pieces.iter()), "e1\no1\no2\n\r10%o3\n\r20%\n", "{size} {hold:?}");
            }
        }
    }

    #[tokio::test]
    async fn log_streams_without_times_are_sent_one_after_the_other() {
        let (out, err) = (mpsc::channel(9), mpsc::channel(9));
        for at in 0..3 {
            out.0.try_send(piece(false, at, b"o", Vec::new())).expect("there is room");
            err.0.try_send(piece(true, at, b"e", Vec::new())).expect("there is room");
        }
        drop((out.0, err.0));
        let (sink, mut items) = mpsc::channel(9);
        merge([out.1, err.1], None, &sink).await.expect("merged");
        drop(sink);
        let mut order = Vec::new();
        while let Some(Ok(LogItem::Piece(piece))) = items.recv().await {
            order.push(piece.stderr);
        }
        assert_eq!(order, [false, false, false, true, true, true]);
    }

    #[tokio::test(start_paused = true)]
    async fn log_without_times_does_not_hold_back_stderr_while_it_is_followed() {
        let (out, err) = (mpsc::channel(9), mpsc::channel(9));
        for text in [&b"o1\no"[..], b"2\no3\n", b"o4\n"] {
            out.0.try_send(piece(false, 0, text, Vec::new())).expect("there is room");
        }
        err.0.try_send(piece(true, 0, b"e1\n", Vec::new())).expect("there is room");
        drop((out.0, err.0));
        let (sink, mut items) = mpsc::channel(9);
        merge([out.1, err.1], Some(HOLD), &sink).await.expect("merged");
        drop(sink);
        let mut all = Vec::new();
        while let Some(Ok(LogItem::Piece(piece))) = items.recv().await {
            all.push(piece);
        }
        assert_eq!(text(all.iter()), "o1\no2\ne1\no3\no4\n");
    }

    #[tokio::test(start_paused = true)]
    async fn log_merge_changes_neither_stream() {
        for seed in 0..200 {
            let mut random = StdRng::seed_from_u64(seed);
            let (mut now, mut written) = (0, Vec::new());
            for number in 0..random.random_range(0..60) {
                now += random.random_range(0..3);
                let end = ["\n", "", "\r", "\r\n"][random.random_range(0..4)];
                written.push((random.random_bool(0.5), now, format!("{number}{end}")));
            }
            let hold = random.random_bool(0.5).then_some(HOLD);
            let pieces = merged(&written, random.random_range(1..20), hold).await;
            for stderr in [false, true] {
                let parts = written.iter().filter(|part| part.0 == stderr);
                let expected: String = parts.map(|part| part.2.as_str()).collect();
                let of_stream = || pieces.iter().filter(move |piece| piece.stderr == stderr);
                assert_eq!(text(of_stream()), expected, "seed {seed}");
                let mut offset = 0;
                for piece in of_stream() {
                    assert_eq!(piece.offset, offset, "seed {seed}");
                    assert_eq!(piece.times.first().map(|time| time.offset), Some(offset), "seed {seed}");
                    offset += piece.bytes.len() as u64;
                }
            }
        }
    }
}
