//! Runs the examples of a release, or checks that the same code runs elsewhere: as today's example, or as the program
//! of the latest release.

use std::path::{Path, PathBuf};

/// Each program of this release is compiled, either itself or as today's example. Older releases rely on that.
const LATEST_RELEASE: &str = "f10d5a0";

/// The programs of a release that never were examples.
const GENERATED: [&str; 3] = ["public_names.rs", "literals.rs", "guest_literals.rs"];

/// Lists the released programs whose code differs from today's examples, and `counter` in any case.
macro_rules! changed {
    ($($(#[$condition:meta])? $name:ident $file:literal)*) => {
        $(
            $(#[$condition])?
            #[allow(deprecated, reason = "a released name may have become an alias")]
            #[allow(clippy::all, clippy::pedantic, reason = "it was written under other lints")]
            #[path = $file]
            mod $name;

            $(#[$condition])?
            #[test]
            fn $name() {
                $name::main().unwrap();
            }
        )*

        const CHANGED: &[&str] = &[$($file),*];
    };
}

pub(crate) use changed;

/// Returns how many programs of a release are not in `changed`. Panics if one of them differs from today's example
/// and from the program of the latest release.
pub(crate) fn count_unchanged(release: &str, changed: &[&str]) -> usize {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut unchanged = 0;
    for program in programs_of(release).read_dir().unwrap().map(|entry| entry.unwrap().path()) {
        let name = program.file_name().unwrap().to_str().unwrap();
        if GENERATED.contains(&name) || changed.iter().any(|file| file.ends_with(name)) {
            continue;
        }

        let example = std::fs::read_to_string(here.join("examples").join(name)).unwrap_or_default();
        let latest = std::fs::read_to_string(programs_of(LATEST_RELEASE).join(name)).unwrap_or_default();
        let original = std::fs::read_to_string(&program).unwrap();
        let is_in_latest = release != LATEST_RELEASE && code(&latest).eq(code(&original));

        let hint = format!("name it in changed!{{}} of release_{release}.rs, so that the released program still runs");
        assert!(is_in_latest || code(&example).eq(code(&original)), "example {name} has changed: {hint}");
        unchanged += 1;
    }
    unchanged
}

/// Panics unless the function that begins with `head` is the same in a program of `release` and of the latest one.
pub(crate) fn assert_same_function(release: &str, name: &str, head: &str) {
    let function = |release: &str| -> Vec<String> {
        let program = std::fs::read_to_string(programs_of(release).join(name)).unwrap();
        let (_, rest) = program.split_once(head).unwrap();
        code(rest).take_while(|line| *line != "}").map(str::to_owned).collect()
    };
    assert_eq!(function(LATEST_RELEASE), function(release));
}

fn programs_of(release: &str) -> PathBuf {
    Path::new(env!("CARGO_WORKSPACE_DIR")).join("testbed/releases").join(release).join("programs")
}

/// Returns the lines of a program without its comments and blank lines.
pub(crate) fn code(program: &str) -> impl Iterator<Item = &str> {
    program.lines().filter(|line| !line.is_empty() && !line.trim_start().starts_with("//"))
}
