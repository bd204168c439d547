//! Runs the program of `docs/getting-started.md` as its readers do: a shop, and customers in other processes.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use tiebeam_testkit::{built_program, signal};

const PAGE: &str = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/getting-started.md"));
const PROGRAM: &str = include_str!("../../examples/getting_started.rs");

/// The program that `tiebeam new` writes at the end of the page, with its test.
#[allow(dead_code, reason = "nothing calls its `main` here")]
mod template {
    include!(concat!(env!("CARGO_WORKSPACE_DIR"), "crates/node/tiebeam-commands/templates/rust/main.rs.in"));
}

/// Fails if the page shows code that isn't part of the program that is compiled and run here.
#[test]
fn page_shows_the_program() {
    let mut blocks = PAGE.split("```rust\n").skip(1).map(|rest| rest.split("```").next().unwrap_or_default());
    let shows_program = |block: &str| {
        // The third step adds this application.
        let block = block.replace("builder().dir(", "builder().app(Customer::APP).dir(");
        let mut program = PROGRAM.lines().map(str::trim);
        block.lines().map(str::trim).filter(|line| !line.is_empty()).all(|line| program.any(|other| other == line))
    };
    assert_eq!(blocks.clone().find(|block| !shows_program(block)), None);
    assert!(blocks.next().is_some());
}

/// Fails if a step behaves differently than the page describes.
#[test]
fn program_does_what_the_page_says() {
    let dir = std::env::temp_dir().join(format!("tiebeam-getting-started-{}", std::process::id()));
    std::fs::create_dir(&dir).unwrap();
    let shop = Shop::open(&dir);
    for expected in [
        "pears left: Ok(6)\nvisits so far: 1\n",
        "pears left: Ok(2)\nvisits so far: 2\n",
        "pears left: Err(Exit(Panic(\"only 2 left\")))\nvisits so far: 3\n",
        "pears left: Ok(6)\nvisits so far: 4\n",
    ] {
        assert_eq!(buy(&dir), expected);
    }
    shop.close();
    let shop = Shop::open(&dir);
    assert_eq!(buy(&dir), "pears left: Ok(6)\nvisits so far: 5\n");
    shop.close();
    std::fs::remove_dir_all(dir).unwrap();
}

fn program(dir: &Path) -> Command {
    let mut command = built_program("examples/getting_started");
    command.current_dir(dir);
    command
}

fn buy(dir: &Path) -> String {
    String::from_utf8(program(dir).arg("buy").output().unwrap().stdout).unwrap()
}

struct Shop(Child);

impl Shop {
    fn open(dir: &Path) -> Self {
        let mut child = program(dir).stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        assert!(lines.any(|line| line.unwrap().starts_with("the shop is open")));
        Self(child)
    }

    /// Stops the shop as Ctrl-C does.
    fn close(mut self) {
        signal("-INT", self.0.id());
        assert!(self.0.wait().unwrap().success());
    }
}

impl Drop for Shop {
    fn drop(&mut self) {
        // The process has already ended, unless a test failed.
        let _ = self.0.kill();
    }
}
