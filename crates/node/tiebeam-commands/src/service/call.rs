//! `tiebeam service call`: sends one request to a deployed service.

use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use http::{Method, Request, header};
use tiebeam_net::input;

use crate::arguments::{duration, milliseconds, read_file};
use crate::http::Node;
use crate::output::{printable, stdout};

/// How much longer than the call's timeout the command waits, so that it gets the node's error.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(10);

/// The number of characters that are shown of a response that is an error.
const ERROR_CHARS_MAX: usize = 2_000;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The name of the deployment.
    service: String,
    /// The request, usually JSON; @FILE for a file, @- for standard input, of up to 8 MiB. Without it the method is
    /// GET.
    request: Option<String>,
    /// The path and query, for a service that speaks HTTP.
    #[arg(long, default_value = "/")]
    path: String,
    /// The method, for a service that speaks HTTP. Default: POST with a request, GET without.
    #[arg(long)]
    method: Option<Method>,
    /// Repeat the call at another instance if the first is lost, although that may have handled it.
    #[arg(long)]
    idempotent: bool,
    /// How long the call may take, with the wait for an instance: a number with ms, s, m or h, at most 1h.
    #[arg(long, default_value = "30s", value_parser = duration)]
    timeout: Duration,
}

impl Node {
    pub(super) fn call_service(self, args: &Args) -> Result<()> {
        let node = self.timeout(args.timeout + TIMEOUT_MARGIN);
        let (head, body) = node.request(request(args)?)?.into_parts();

        if head.status.is_client_error() || head.status.is_server_error() {
            let problem: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
            if head.headers.contains_key("tiebeam-error")
                && let Some(detail) = problem["detail"].as_str()
            {
                bail!("{}", printable(detail));
            }

            let text = problem["detail"].as_str().map_or_else(|| String::from_utf8_lossy(&body), Into::into);
            let text: String = text.trim().chars().take(ERROR_CHARS_MAX).collect();
            bail!("the call of {} was answered with {}: {}", args.service, head.status, printable(&text));
        }

        let mut out = stdout();
        out.write_all(&body)?;
        let answers_json = head.headers.get(header::CONTENT_TYPE).is_some_and(|kind| kind == "application/json");
        // A pipe gets other answers byte for byte.
        if (answers_json || out.is_terminal()) && !body.ends_with(b"\n") {
            writeln!(out)?;
        }
        Ok(out.flush()?)
    }
}

fn request(args: &Args) -> Result<Request<Bytes>> {
    let Args { service, path, .. } = args;
    let is_name = !service.is_empty() && service.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    ensure!(is_name, "{service:?} is not the name of a deployment; hint: tiebeam deploy list shows all");
    ensure!(path.starts_with('/'), "--path is {path:?}, expected a path that begins with /");
    let body = args.request.as_deref().map(body).transpose()?;
    let method = args.method.clone().unwrap_or_else(|| if body.is_some() { Method::POST } else { Method::GET });
    let mut request = Request::builder().method(method).uri(format!("/services/{service}{path}"));
    request = request.header("tiebeam-timeout-ms", milliseconds(args.timeout));
    if body.as_deref().is_some_and(is_json) {
        request = request.header(header::CONTENT_TYPE, "application/json");
    }
    if args.idempotent {
        request = request.header("idempotency-key", format!("{:016x}", tiebeam_world::random()));
    }
    request.body(body.unwrap_or_default().into()).with_context(|| format!("--path {path:?} is not valid in a URL"))
}

/// Returns the argument, or the file that it names. JSON and a single line are cleaned of what editors add. Other
/// files, such as images and tables, must arrive as they are.
fn body(argument: &str) -> Result<Vec<u8>> {
    let Some(file) = argument.strip_prefix('@') else { return Ok(argument.into()) };
    let bytes = read_file(Path::new(file))?;
    let Ok(text) = input::text(&bytes) else { return Ok(bytes) };
    let value = input::value(&text);
    ensure!(!value.is_empty(), "{argument} is empty; hint: write {{}} for no data");
    Ok(if is_json(value.as_bytes()) || !value.contains('\n') { value.into() } else { bytes })
}

fn is_json(body: &[u8]) -> bool {
    serde_json::from_slice::<serde::de::IgnoredAny>(body).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_and_a_line_are_cleaned_and_other_files_are_sent_as_they_are() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let sent = |bytes: &[u8]| {
            std::fs::write(&file, bytes).unwrap();
            body(&format!("@{}", file.path().display()))
        };
        assert_eq!(sent(b"\xef\xbb\xbf[1,\r\n2]\r\n").unwrap(), b"[1,\n2]");
        assert_eq!(sent(b"\xff\xfea\0\r\0\n\0").unwrap(), b"a");
        for bytes in [&b"\x89PNG\r\n\x1a\n\0"[..], b"a,b\r\n1,2\r\n"] {
            assert_eq!(sent(bytes).unwrap(), bytes);
        }
        assert!(sent(b"\n").unwrap_err().to_string().contains("is empty"));
    }
}
