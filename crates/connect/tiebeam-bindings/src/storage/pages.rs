//! Reads an object of any size as pages of text. The cursor of a page lets any node continue after it.

use std::collections::VecDeque;
use std::io::Write as _;
use std::sync::{Arc, Mutex};

use flate2::write::MultiGzDecoder;
use object_store::path::Path;
use object_store::{Error, GetOptions, ObjectStore};
use tiebeam_net::input::{TextError, text};
use tiebeam_states::ItemPage;
use tiebeam_states::failure::names;
use tiebeam_states::value::Value;
use tiebeam_workflow::TaskError;
use tiebeam_world::lock;

use super::{GZIP_MAGIC, s3_error};

/// The size of a page in bytes. With its escapes, a usual one fits into one event of a journal.
const PAGE_BYTES: usize = 192 * 1024;

/// The size of one request's range, in bytes.
const RANGE_BYTES: u64 = 1024 * 1024;

/// The number of objects that a node keeps open. One that was closed is read from its cursor; with gzip, that means
/// unpacking it again up to there.
const OPEN_OBJECTS: usize = 32;

/// The byte-order marks of the encodings: UTF-8, UTF-16LE and UTF-16BE.
const MARKS: [&[u8]; 3] = [b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff"];

/// The objects that maps are reading on this node, the least recently used first. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct OpenObjects(Arc<Mutex<VecDeque<OpenObject>>>);

/// An object in a store.
pub(super) struct Location<'a> {
    pub(super) store: &'a dyn ObjectStore,
    pub(super) path: Path,
    pub(super) version: Option<String>,
}

/// The position after a page. Journals store it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Cursor {
    /// A random number that tells this reader from others.
    reader: u64,
    /// The ETag and the size of the object, by which a change is noticed.
    tag: String,
    size: u64,
    is_gzip: bool,
    /// An index into [`MARKS`].
    encoding: usize,
    /// In bytes, after unpacking.
    offset: u64,
    /// The number of lines before it, for messages.
    lines: usize,
}

#[derive(Default)]
struct OpenObject {
    cursor: Cursor,
    /// The number of the object's bytes that were fetched, and those of them that aren't unpacked yet.
    fetched: u64,
    packed: Vec<u8>,
    unpacker: Option<MultiGzDecoder<Vec<u8>>>,
    /// The number of unpacked bytes that are still to come before the cursor, and the bytes after it.
    skipped: u64,
    plain: Vec<u8>,
}

impl OpenObjects {
    /// Returns the page after `cursor`, or the first one if that is null or true.
    pub(super) async fn read(&self, location: &Location<'_>, cursor: &Value) -> Result<ItemPage, TaskError> {
        let mut object = match cursor {
            Value::Null | Value::Bool(true) => OpenObject::open(location).await?,
            _ => self.resume(Cursor::parse(cursor).ok_or_else(|| failed(format!("{cursor} is no cursor")))?),
        };
        object.fill(location).await?;
        let content = object.take_page()?.into();
        if object.plain.is_empty() {
            return Ok(ItemPage::new(content, None));
        }

        let next = object.cursor.to_value();
        let mut open = lock(&self.0);
        if open.len() == OPEN_OBJECTS {
            tracing::debug!(limit = OPEN_OBJECTS, "too many objects are open, closing the least recently used one");
            open.pop_front();
        }
        open.push_back(object);
        Ok(ItemPage::new(content, Some(next)))
    }

    fn resume(&self, cursor: Cursor) -> OpenObject {
        let mut open = lock(&self.0);
        let position = open.iter().position(|object| object.cursor == cursor);
        if let Some(object) = position.and_then(|position| open.remove(position)) {
            return object;
        }

        tracing::debug!(
            offset = cursor.offset,
            gzip = cursor.is_gzip,
            "object isn't open here, opening it at its cursor"
        );
        OpenObject::at_cursor(cursor)
    }
}

impl Cursor {
    fn to_value(&self) -> Value {
        Value::object([
            ("reader", Value::from(self.reader)),
            ("tag", self.tag.as_str().into()),
            ("size", self.size.into()),
            ("gzip", self.is_gzip.into()),
            ("encoding", self.encoding.into()),
            ("offset", self.offset.into()),
            ("lines", self.lines.into()),
        ])
    }

    fn parse(value: &Value) -> Option<Self> {
        let number = |name: &str| u64::try_from(value.get(name)?.as_i64()?).ok();
        Some(Self {
            reader: number("reader")?,
            tag: value.get("tag")?.as_str()?.to_owned(),
            size: number("size")?,
            is_gzip: value.get("gzip")?.as_bool()?,
            encoding: usize::try_from(number("encoding")?).ok().filter(|encoding| *encoding < MARKS.len())?,
            offset: number("offset")?,
            lines: usize::try_from(number("lines")?).ok()?,
        })
    }
}

impl Location<'_> {
    /// Returns the ETag and the size of the object, and its range that begins at `start`, or else all its bytes.
    async fn get(&self, start: Option<u64>) -> Result<(String, u64, Vec<u8>), Error> {
        let range = start.map(|start| (start..start + RANGE_BYTES).into());
        let options = GetOptions { version: self.version.clone(), range, ..GetOptions::default() };
        let object = self.store.get_opts(&self.path, options).await?;
        let tag = object.meta.e_tag.clone().unwrap_or_default();
        let size = object.meta.size;
        Ok((tag, size, object.bytes().await?.into()))
    }
}

impl OpenObject {
    async fn open(location: &Location<'_>) -> Result<Self, TaskError> {
        let first = match location.get(Some(0)).await {
            // An empty object has no range, and a simple server knows none.
            Err(Error::Generic { .. } | Error::NotSupported { .. }) => location.get(None).await,
            first => first,
        };

        let (tag, size, packed) = first.map_err(|error| s3_error(&error))?;
        let is_gzip = packed.starts_with(&GZIP_MAGIC);
        let cursor = Cursor { reader: tiebeam_world::random() >> 1, tag, size, is_gzip, ..Cursor::default() };
        Ok(Self { fetched: packed.len() as u64, packed, ..Self::at_cursor(cursor) })
    }

    fn at_cursor(cursor: Cursor) -> Self {
        if !cursor.is_gzip {
            return Self { fetched: cursor.offset, cursor, ..Self::default() };
        }
        Self { skipped: cursor.offset, unpacker: Some(MultiGzDecoder::new(Vec::new())), cursor, ..Self::default() }
    }

    /// Reads until it has more than a page, or the object has ended.
    async fn fill(&mut self, location: &Location<'_>) -> Result<(), TaskError> {
        while self.plain.len() <= PAGE_BYTES {
            if !self.packed.is_empty() {
                self.unpack().map_err(|error| failed(format!("the object is no gzip: {error}")))?;
                tiebeam_world::consume_budget().await;
            } else if self.fetched < self.cursor.size {
                let (tag, size, packed) = location.get(Some(self.fetched)).await.map_err(|error| s3_error(&error))?;
                if tag != self.cursor.tag || size != self.cursor.size || packed.is_empty() {
                    let path = &location.path;
                    return Err(failed(format!("{path} has changed while the map read it; start a new execution")));
                }
                self.fetched += packed.len() as u64;
                self.packed = packed;
            } else {
                break;
            }
        }
        Ok(())
    }

    /// Unpacks a bounded number of bytes.
    fn unpack(&mut self) -> std::io::Result<()> {
        let Some(unpacker) = &mut self.unpacker else {
            self.plain.append(&mut self.packed);
            return Ok(());
        };

        let taken = unpacker.write(&self.packed)?;
        if taken == 0 {
            return Err(std::io::ErrorKind::InvalidData.into());
        }
        self.packed.drain(..taken);
        if self.packed.is_empty() && self.fetched == self.cursor.size {
            unpacker.try_finish()?;
        }

        let unpacked = std::mem::take(unpacker.get_mut());
        let skipped = self.skipped.min(unpacked.len() as u64);
        self.skipped -= skipped;
        self.plain.extend_from_slice(&unpacked[skipped as usize..]);
        Ok(())
    }

    fn take_page(&mut self) -> Result<String, TaskError> {
        let mut page = Vec::new();
        if self.cursor.offset == 0 {
            self.cursor.encoding = MARKS.iter().position(|mark| self.plain.starts_with(mark)).unwrap_or(0);
        } else {
            page.extend_from_slice(MARKS[self.cursor.encoding]);
        }

        let end = page_end(&self.plain, self.cursor.encoding);
        page.extend_from_slice(&self.plain[..end]);
        self.plain.drain(..end);
        self.cursor.offset += end as u64;

        let normalized = text(&page).map_err(|mut error| {
            if let TextError::NotUtf8 { line, .. } | TextError::NotUtf16 { line } | TextError::Zero { line } =
                &mut error
            {
                *line += self.cursor.lines;
            }
            failed(format!("the object is no text: {error}"))
        })?;
        self.cursor.lines += normalized.matches('\n').count();

        // Line ends within a quoted field are data. Only those of a file that has nothing but CR become LF.
        let exact = decode(&page, self.cursor.encoding);
        Ok(if exact.contains('\n') { exact } else { normalized })
    }
}

/// Returns the text of a valid page without its byte-order mark.
fn decode(page: &[u8], encoding: usize) -> String {
    let bytes = page.strip_prefix(MARKS[encoding]).unwrap_or(page);
    let unit: fn([u8; 2]) -> u16 = match encoding {
        0 => return String::from_utf8_lossy(bytes).into_owned(),
        1 => u16::from_le_bytes,
        _ => u16::from_be_bytes,
    };
    let units: Vec<u16> = bytes.as_chunks::<2>().0.iter().copied().map(unit).collect();
    String::from_utf16_lossy(&units)
}

/// Returns the length of the page at the beginning of `bytes`. It divides neither a character nor a CRLF.
fn page_end(bytes: &[u8], encoding: usize) -> usize {
    if bytes.len() <= PAGE_BYTES {
        return bytes.len();
    }
    let may_end = |end: &usize| {
        let last = [bytes[end - 2], bytes[end - 1]];
        let unit = match encoding {
            0 => return last[1] != b'\r' && bytes[*end] & 0xc0 != 0x80,
            1 => u16::from_le_bytes(last),
            _ => u16::from_be_bytes(last),
        };
        end.is_multiple_of(2) && !matches!(unit, 0x0d | 0xd800..=0xdbff)
    };
    (2..=PAGE_BYTES).rev().find(may_end).unwrap_or(PAGE_BYTES)
}

fn failed(cause: String) -> TaskError {
    TaskError::new(names::TASK_FAILED, cause)
}

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::write::GzEncoder;
    use futures::FutureExt as _;
    use object_store::ObjectStoreExt as _;
    use object_store::memory::InMemory;

    use super::*;

    fn put(store: &InMemory, bytes: &[u8]) {
        store.put(&Path::from("a"), bytes.to_vec().into()).now_or_never().unwrap().unwrap();
    }

    /// Reads an object. Calls `between` after each page.
    fn read(bytes: &[u8], between: impl Fn(&InMemory, &mut OpenObjects)) -> Result<String, String> {
        let store = InMemory::new();
        put(&store, bytes);
        let location = Location { store: &store, path: Path::from("a"), version: None };
        let mut objects = OpenObjects::default();
        let mut whole = String::new();
        let mut next = Some(Value::Null);
        while let Some(cursor) = next {
            let page = objects.read(&location, &cursor).now_or_never().unwrap();
            let page = Value::from(page.map_err(|error| error.cause)?);
            whole.push_str(page.get("tiebeam.page").unwrap().as_str().unwrap());
            next = page.get("next").cloned();
            between(&store, &mut objects);
        }
        Ok(whole)
    }

    fn gzip(text: &str) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(text.as_bytes()).unwrap();
        encoder.finish().unwrap()
    }

    #[test]
    fn pages_add_up_to_the_text_on_one_node_and_on_changing_ones() {
        let half = "a😀\r\n".repeat(30_000);
        let whole = half.repeat(2);
        let utf16: Vec<u8> = format!("\u{feff}{whole}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        let expected = whole.clone();
        for bytes in [whole.into_bytes(), utf16, gzip(&half).repeat(2)] {
            assert!(read(&bytes, |_, _| {}).unwrap() == expected);
            assert!(read(&bytes, |_, objects| *objects = OpenObjects::default()).unwrap() == expected);
        }
        assert_eq!(read(b"", |_, _| {}).unwrap(), "");
    }

    #[test]
    fn changed_or_damaged_object_is_refused() {
        let bytes = vec![b'a'; RANGE_BYTES as usize + 1];
        assert!(read(&bytes, |store, _| put(store, &bytes)).unwrap_err().contains("has changed"));
        let latin = [b"a\n".repeat(100_000), vec![0xfc]].concat();
        assert!(read(&latin, |_, _| {}).unwrap_err().contains("line 100001"));
        let packed = gzip("a,b\n1,2\n");
        assert!(read(&packed[..packed.len() - 9], |_, _| {}).unwrap_err().contains("no gzip"));
    }

    #[test]
    fn cursor_matches_golden_bytes() {
        let cursor =
            Cursor { reader: 1, tag: "t".to_owned(), size: 3, is_gzip: true, encoding: 2, offset: 4, lines: 5 };
        let golden = r#"{"reader":1,"tag":"t","size":3,"gzip":true,"encoding":2,"offset":4,"lines":5}"#;
        assert_eq!(cursor.to_value().to_string(), golden);
        assert_eq!(Cursor::parse(&Value::parse(golden).unwrap()), Some(cursor));
    }
}
