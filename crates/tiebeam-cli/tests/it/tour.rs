//! Follows `docs/tour.md` as it is written: saves its files, types its commands into a shell, and compares their output.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tiebeam_testkit::{Process, TIMEOUT, signal};

use crate::EXE;

const PAGE: &str = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/tour.md"));

/// The address of `core-1` on the page. The test's cluster has another one, so that tests can run at the same time.
const PAGE_ADDRESS: &str = "127.0.0.1:4000";

/// Commands that show the result of work in the background. A reader types more slowly than that work takes, so the
/// test repeats them. They change nothing.
const REPEATED: [&str; 2] = ["tiebeam topic consume ", "tiebeam workflow show "];

#[test]
fn each_command_of_the_tour_prints_what_the_page_shows() {
    assert!(PAGE.contains("```sh\ntiebeam dev\n```"));
    let dir = tempfile::tempdir().unwrap();
    let mut dev = Process::run(Command::new(EXE).args(["dev", "--free-ports"]).current_dir(&dir));
    dev.until("Ctrl-C stops all nodes");
    let mut terminal = Terminal::open(dir.path());

    let pieces: Vec<&str> = PAGE.split("```").collect();
    for &[prose, fenced] in pieces.as_chunks().0 {
        let (language, block) = fenced.split_once('\n').unwrap();
        match language {
            // These blocks install the command and start the cluster.
            "sh" => {}
            "console" => {
                for step in format!("\n{block}").split("\n$ ").skip(1) {
                    let (command, shown) = step.split_once('\n').unwrap_or((step, ""));
                    terminal.expect(command, shown);
                }
            }
            _ => {
                // The prose before a file ends with its name: "Save this as `NAME`:".
                let name = prose.rsplit('`').nth(1).unwrap();
                std::fs::write(dir.path().join(name), block).unwrap();
            }
        }
    }
    assert!(terminal.last_output.contains("core-2"), "the tour ends with the start of core-2");
    signal("-INT", dev.id());
    assert!(dev.wait().success());
}

#[test]
fn only_dots_stand_for_other_output() {
    assert!(is_shown_as("| a   | 17 |\nend\n", "| a | ... |\n..."));
    assert!(is_shown_as("", "..."));
    assert!(!is_shown_as("yes, but", "yes"));
    assert!(!is_shown_as("oh yes", "yes"));
    assert!(!is_shown_as("a c b", "a ... b ... c"));
}

/// The reader's second terminal.
struct Terminal<'a> {
    dir: &'a Path,
    address: String,
    last_output: String,
}

impl<'a> Terminal<'a> {
    fn open(dir: &'a Path) -> Self {
        let status = Command::new(EXE).args(["dev", "status"]).current_dir(dir).output().unwrap();
        let status = String::from_utf8(status.stdout).unwrap();
        let address = status.split_whitespace().find_map(|word| word.strip_prefix("http://")).unwrap();
        Self { dir, address: address.trim_end_matches('/').to_owned(), last_output: String::new() }
    }

    /// Runs a command of the page, which must succeed and print what the page shows.
    #[expect(clippy::disallowed_methods, reason = "the test waits for real processes")]
    fn expect(&mut self, command: &str, shown: &str) {
        let command = command.replace(PAGE_ADDRESS, &self.address).replace("RECEIPT", self.receipt());
        let is_repeated = REPEATED.iter().any(|start| command.starts_with(start));
        let began = std::time::Instant::now();
        loop {
            let (is_ok, printed) = self.run(&command);
            if is_ok && is_shown_as(&printed, shown) {
                self.last_output = printed;
                return;
            }
            assert!(is_repeated && began.elapsed() < TIMEOUT, "$ {command}\n{printed}\nThe page shows:\n{shown}");
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// Returns the first cell of the last row that the previous command has printed.
    fn receipt(&self) -> &str {
        let row = self.last_output.lines().last().unwrap_or_default();
        row.split('|').nth(1).unwrap_or_default().trim()
    }

    /// Returns whether the command succeeded, and all that it wrote.
    fn run(&self, command: &str) -> (bool, String) {
        let programs = Path::new(EXE).parent().unwrap();
        let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap());
        let mut shell = Command::new("sh");
        shell.args(["-c", command]).current_dir(self.dir);
        shell.env("PATH", path).env("TIEBEAM_NODE", &self.address).env("no_proxy", "*");
        let output = shell.output().unwrap();
        (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    }
}

/// Returns whether `printed` equals `shown`, in which `...` stands for any text. Ignores white space, since the width
/// of a column varies.
fn is_shown_as(printed: &str, shown: &str) -> bool {
    let printed: String = printed.split_whitespace().collect();
    let shown: String = shown.split_whitespace().collect();
    let parts: Vec<&str> = shown.split("...").collect();
    let [first, middle @ .., last] = parts.as_slice() else { return printed == shown };
    let Some(mut rest) = printed.strip_prefix(first) else { return false };
    for part in middle {
        let Some((_, after)) = rest.split_once(part) else { return false };
        rest = after;
    }
    rest.ends_with(last)
}
