//! A server with the few requests of S3 that bindings send, and with one object in each page of a list.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

/// The objects by `BUCKET/KEY`.
type Objects = BTreeMap<String, Vec<u8>>;

/// Answers requests with the access key `reader` until the test ends.
pub(crate) struct Bucket {
    pub(crate) url: String,
    objects: Arc<Mutex<Objects>>,
}

impl Bucket {
    pub(crate) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let bucket = Self { url: format!("http://{}", listener.local_addr().unwrap()), objects: Arc::default() };
        let objects = Arc::clone(&bucket.objects);
        std::thread::spawn(move || listener.incoming().for_each(|stream| _ = serve(&stream.unwrap(), &objects)));
        bucket
    }

    pub(crate) fn put(&self, path: &str, content: impl Into<Vec<u8>>) {
        self.objects.lock().unwrap().insert(path.to_owned(), content.into());
    }

    pub(crate) fn get(&self, path: &str) -> String {
        String::from_utf8(self.objects.lock().unwrap()[path].clone()).unwrap()
    }
}

fn serve(stream: &TcpStream, objects: &Mutex<Objects>) -> Option<()> {
    let mut reader = BufReader::new(stream);
    let head: Vec<String> = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    reader.read_exact(&mut body).ok()?;
    let (method, rest) = head.first()?.split_once(" /")?;
    let target = rest.split(' ').next()?.replace("%2F", "/");
    let mut objects = objects.lock().unwrap();
    let range = head.iter().find_map(|line| line.strip_prefix("range: bytes=")?.split_once('-'));
    let mut headers = "etag: \"1\"\r\nlast-modified: Sun, 06 Nov 1994 08:49:37 GMT\r\nconnection: close".to_owned();
    let (status, body) = match (method, target.split_once('?'), objects.get(&target).cloned()) {
        _ if !head.iter().any(|line| line.contains("Credential=reader/")) => (403, Vec::new()),
        ("GET", Some((bucket, query)), _) => (200, list(&objects, bucket, query).into()),
        ("GET", None, Some(content)) => match range {
            None => (200, content),
            Some(_) if content.is_empty() => (416, content),
            Some((first, last)) => {
                let first: usize = first.parse().ok()?;
                let last = last.parse::<usize>().ok()?.min(content.len() - 1);
                headers += &format!("\r\ncontent-range: bytes {first}-{last}/{}", content.len());
                (206, content[first..=last].to_vec())
            }
        },
        ("PUT", ..) => (200, objects.insert(target, body).map(|_| Vec::new()).unwrap_or_default()),
        ("DELETE", ..) => (204, objects.remove(&target).map(|_| Vec::new()).unwrap_or_default()),
        _ => (404, b"<Error><Code>NoSuchKey</Code></Error>".to_vec()),
    };
    let head = format!("HTTP/1.1 {status} -\r\ncontent-length: {}\r\n{headers}\r\n\r\n", body.len());
    (&*stream).write_all(&[head.as_bytes(), &body].concat()).ok()
}

fn list(objects: &Objects, bucket: &str, query: &str) -> String {
    let parameter = |name: &str| query.split('&').find_map(|pair| pair.strip_prefix(name)).unwrap_or_default();
    let all =
        objects.iter().filter_map(|(path, content)| Some((path.strip_prefix(bucket)?.strip_prefix('/')?, content)));
    let mut rest =
        all.filter(|(key, _)| key.starts_with(parameter("prefix=")) && *key > parameter("continuation-token="));
    let page = rest.next().map(|(key, content)| {
        let next = rest.next().map(|_| format!("<NextContinuationToken>{key}</NextContinuationToken>"));
        let size = content.len();
        let time = "<LastModified>1994-11-06T08:49:37Z</LastModified>";
        format!("<Contents><Key>{key}</Key><Size>{size}</Size>{time}</Contents>{}", next.unwrap_or_default())
    });
    format!("<ListBucketResult>{}</ListBucketResult>", page.unwrap_or_default())
}
