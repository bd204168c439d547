//! Sends a snapshot in chunks, because the size of a frame is limited and that of a state is not.

use std::io;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use openraft::errors::{StreamingError, Unreachable};
use openraft::raft::SnapshotResponse;
use tiebeam_storage::SnapshotReader;
use tiebeam_wire::ClusterVersion;
use tiebeam_world::{blocking_io, error_chain};

use super::follower::{Follower, decode_answer};
use crate::message::{Kind, SnapshotChunk, encode_request};
use crate::progress::REQUEST_TIME_MAX;
use crate::snapshot::{Meta, Snapshot, SnapshotData};
use crate::store::from_disk;
use crate::transport::Channel;
use crate::type_config::{RaftTypes, Vote};

const CHUNK_BYTES: usize = 4 * 1024 * 1024;

/// The most chunks in flight. They are also all that a snapshot takes of the memory.
const CHUNKS_MAX: usize = 3;

/// The lowest speed at which a follower usually restores a snapshot.
const INSTALL_BYTES_PER_SECOND: u64 = 4 * 1024 * 1024;

type SendError = StreamingError<RaftTypes>;

/// Sends the newest snapshot on the disk. `chunk_time` is the usual limit for one chunk.
pub(super) async fn send_snapshot(
    follower: &Follower,
    vote: Vote,
    snapshot: Snapshot,
    chunk_time: Duration,
) -> Result<SnapshotResponse<RaftTypes>, SendError> {
    let reader = open(snapshot).await.map_err(|error| unreadable(&error))?;
    // The snapshot on the disk may be newer than the one that openraft knows.
    let meta: Meta = from_disk(reader.meta()).map_err(|error| unreadable(&error))?;
    tracing::debug!(
        group = %follower.group,
        follower = %follower.node,
        entries = meta.applied(),
        bytes = reader.len(),
        "sending a snapshot, because the follower needs entries that are purged"
    );

    let chunks = read_chunks(reader, vote, meta).map_err(|error| unreadable(&error));
    let mut sends = pin!(chunks.map_ok(|chunk| send_chunk(follower, chunk, chunk_time)));

    // The first chunk goes alone, because it begins the draft in which the others wait for their turn.
    let mut response = sends.next().await.expect("even an empty snapshot has a chunk")?.await?;

    // An older program refuses a chunk that has overtaken another one.
    let is_ordered = follower.transport.cluster_version() >= ClusterVersion::V5;
    let mut responses = sends.try_buffered(if is_ordered { CHUNKS_MAX } else { 1 });

    loop {
        // A greater vote means that this node no longer leads, so the remaining chunks are useless.
        if response.vote > vote {
            return Ok(response);
        }
        match responses.try_next().await? {
            Some(next) => response = next,
            None => return Ok(response),
        }
    }
}

async fn open(snapshot: Snapshot) -> io::Result<SnapshotReader> {
    let SnapshotData::Stored(stored) = snapshot.snapshot else {
        return Err(io::Error::other("snapshot to send is not saved"));
    };
    let reader = blocking_io(move || stored.read().map_err(io::Error::other)).await?;
    reader.ok_or_else(|| io::Error::other("there is no snapshot to send"))
}

fn read_chunks(reader: SnapshotReader, vote: Vote, meta: Meta) -> impl Stream<Item = io::Result<SnapshotChunk>> {
    let bytes_total = reader.len();

    futures::stream::try_unfold(Some((reader, 0)), move |unread| {
        let meta = meta.clone();
        blocking_io(move || {
            let Some((mut reader, offset)) = unread else { return Ok(None) };
            let mut data = vec![0; CHUNK_BYTES];
            let bytes = reader.read(&mut data).map_err(io::Error::other)?;
            data.truncate(bytes);

            let chunk = SnapshotChunk { vote, meta, bytes_total, offset, data: Bytes::from(data) };
            if !chunk.is_last() {
                return Ok(Some((chunk, Some((reader, offset + bytes as u64)))));
            }

            // Verify the snapshot before the last chunk is sent, because that chunk makes the receiver install it.
            reader.finish().map_err(io::Error::other)?;
            Ok(Some((chunk, None)))
        })
    })
}

async fn send_chunk(
    follower: &Follower,
    chunk: SnapshotChunk,
    mut usual: Duration,
) -> Result<SnapshotResponse<RaftTypes>, SendError> {
    if chunk.is_last() {
        // The follower answers the last chunk after it has restored the whole state.
        usual += Duration::from_secs(chunk.bytes_total / INSTALL_BYTES_PER_SECOND);
    }

    let body = encode_request(follower.group, Kind::SnapshotChunk, &chunk);
    drop(chunk);

    let request = follower.transport.request(follower.node, Channel::Raft, body, usual + REQUEST_TIME_MAX);
    Ok(decode_answer(follower.while_available(request, usual).await?)?)
}

/// Makes openraft try an unreadable snapshot again after a pause, as if the follower were unreachable.
fn unreadable(error: &io::Error) -> SendError {
    tracing::error!(error = %error_chain(error), "snapshot for a follower can't be read");
    StreamingError::Unreachable(Unreachable::new(error))
}
