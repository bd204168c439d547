use std::fmt;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use zstd::stream::read::Decoder;

use super::{COLUMNS, ROW_BYTES_MAX};

/// Why a file of flights can't be read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub(crate) enum ReadError {
    /// The file is missing, unreadable, or not a complete zstd stream.
    #[error("cannot read {} after row {row}", path.display())]
    Io {
        path: PathBuf,
        /// The last row that was read; 0 if none was.
        row: u64,
        /// The error of the system or of the decoder.
        source: io::Error,
    },
    /// The first line does not name the columns of the flights.
    #[error("{} does not begin with the {} columns of the flights", path.display(), COLUMNS.len())]
    Header { path: PathBuf },
}

/// Opens the CSV file at `path`, plain or compressed with zstd, and checks its header.
///
/// # Errors
/// [`ReadError::Io`] if it can't be opened or unpacked, [`ReadError::Header`] if it holds something else.
pub(crate) fn reader(path: &Path) -> Result<Reader, ReadError> {
    let input = open(path).map_err(|source| ReadError::Io { path: path.to_owned(), row: 0, source })?;
    Reader::new(path, input)
}

type Input = Box<dyn BufRead + Send>;

/// Recognizes compression by the content, so that the file's name doesn't matter.
fn open(path: &Path) -> io::Result<Input> {
    let mut file = BufReader::new(File::open(path)?);
    // The magic numbers of a frame and of a skippable frame (RFC 8878, sections 3.1.1 and 3.1.2).
    let is_zstd = matches!(file.fill_buf()?, [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..]);
    if is_zstd { Ok(Box::new(BufReader::new(Decoder::with_buffer(file)?))) } else { Ok(Box::new(file)) }
}

/// Yields `(line, row)` in file order: `line` is 1 for the first row after the header, `row` its bytes without the line
/// end, at most `ROW_BYTES_MAX + 1` of them. An error is the last thing it yields.
pub(crate) struct Reader {
    path: PathBuf,
    input: Input,
    line: u64,
    failed: bool,
}

impl Reader {
    fn new(path: &Path, input: Input) -> Result<Self, ReadError> {
        let mut reader = Self { path: path.to_owned(), input, line: 0, failed: false };
        let header = reader.read_line().map_err(|source| reader.io_error(source))?;
        let header = header.unwrap_or_default();
        // Spreadsheets begin a file with a byte-order mark.
        if header.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&header) != COLUMNS.join(",").as_bytes() {
            return Err(ReadError::Header { path: reader.path });
        }
        Ok(reader)
    }

    /// Reads one line and drops what lies beyond the limit; one byte more than the limit is kept, so that `parse` sees
    /// the row was too long and the rows after it keep their numbers.
    fn read_line(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut line = Vec::with_capacity(128);
        // Two more for the line end: a row of exactly the limit must be read whole, its end included.
        let limit = u64::try_from(ROW_BYTES_MAX).unwrap_or(u64::MAX).saturating_add(2);
        if self.input.by_ref().take(limit).read_until(b'\n', &mut line)? == 0 {
            return Ok(None);
        }
        if line.last() == Some(&b'\n') {
            line.pop();
            if line.last() == Some(&b'\r') {
                line.pop();
            }
        } else {
            self.input.skip_until(b'\n')?;
        }
        line.truncate(ROW_BYTES_MAX + 1);
        Ok(Some(line))
    }

    fn io_error(&self, source: io::Error) -> ReadError {
        ReadError::Io { path: self.path.clone(), row: self.line, source }
    }
}

impl Iterator for Reader {
    type Item = Result<(u64, Vec<u8>), ReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.failed {
            return None;
        }
        match self.read_line() {
            Ok(row) => row.map(|row| {
                self.line += 1;
                Ok((self.line, row))
            }),
            Err(source) => {
                self.failed = true;
                Some(Err(self.io_error(source)))
            }
        }
    }
}

impl fmt::Debug for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reader").field("path", &self.path).field("line", &self.line).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(body: &[u8]) -> Vec<(u64, Vec<u8>)> {
        let mut text = COLUMNS.join(",").into_bytes();
        text.push(b'\n');
        text.extend_from_slice(body);
        let reader = Reader::new(Path::new("memory"), Box::new(io::Cursor::new(text))).unwrap();
        reader.collect::<Result<_, _>>().unwrap()
    }

    #[test]
    fn rows_are_numbered_from_one_and_keep_their_bytes() {
        let rows = read(b"a,b\n\xff\xfe\r\n\n\"open\nlast");
        let expected: [&[u8]; 5] = [b"a,b", b"\xff\xfe", b"", b"\"open", b"last"];
        assert_eq!(rows, (1..).zip(expected.map(<[u8]>::to_vec)).collect::<Vec<_>>());
    }

    /// Catches a reader that splits an over-long row in two: every later row would get a wrong number.
    #[test]
    fn row_beyond_the_limit_is_cut_and_the_next_keeps_its_number() {
        for (bytes, kept) in [
            (ROW_BYTES_MAX, ROW_BYTES_MAX),
            (ROW_BYTES_MAX + 1, ROW_BYTES_MAX + 1),
            (ROW_BYTES_MAX + 2, ROW_BYTES_MAX + 1),
            (ROW_BYTES_MAX * 50, ROW_BYTES_MAX + 1),
        ] {
            let mut body = vec![b'x'; bytes];
            body.extend_from_slice(b"\nnext\n");
            let rows = read(&body);
            assert_eq!(rows.len(), 2, "{bytes} bytes");
            assert_eq!(rows[0].1.len(), kept, "{bytes} bytes");
            assert_eq!(rows[1], (2, b"next".to_vec()), "{bytes} bytes");
        }
    }

    #[test]
    fn plain_and_compressed_files_have_the_same_rows() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("flights");
        let text = format!("\u{feff}{}\r\na,b\r\n", COLUMNS.join(","));
        for bytes in [zstd::encode_all(text.as_bytes(), 0).unwrap(), text.into_bytes()] {
            std::fs::write(&path, bytes).unwrap();
            assert_eq!(reader(&path).unwrap().map(Result::unwrap).collect::<Vec<_>>(), [(1, b"a,b".to_vec())]);
        }
    }

    #[test]
    fn file_without_the_columns_is_refused() {
        for text in ["", "year,month\n1,2\n"] {
            let refused = Reader::new(Path::new("memory"), Box::new(io::Cursor::new(text.as_bytes())));
            assert!(matches!(refused, Err(ReadError::Header { .. })), "{text:?}");
        }
    }

    /// Catches a reader that mistakes a truncated file for a complete one: the demo would be exact on half of the rows.
    #[test]
    fn truncated_file_is_an_error_that_names_the_last_row() {
        let whole = std::fs::read(super::super::reference::tests::data("flights.csv.zst")).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("half.csv.zst");
        std::fs::write(&path, &whole[..whole.len() / 2]).unwrap();
        let mut rows = reader(&path).unwrap();
        let read = rows.by_ref().take_while(Result::is_ok).count();
        assert!(read > 1000, "{read}");
        assert!(rows.next().is_none(), "no item follows an error");
        let Some(Err(ReadError::Io { row, .. })) = reader(&path).unwrap().nth(read) else {
            unreachable!("row {read} was an error a moment ago");
        };
        assert_eq!(row, u64::try_from(read).unwrap());
    }
}
