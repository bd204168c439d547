//! Says in a few words what a deployment runs.
//!
//! Viewers see these words, and arguments may hold credentials. So the words name only programs and scripts.

use tiebeam_api::deployment::{ServiceSpec, Workload};

const SHELLS: [&str; 5] = ["sh", "ash", "bash", "dash", "zsh"];
const INTERPRETERS: [&str; 6] = ["python", "node", "ruby", "perl", "php", "java"];

/// Describes the workload of a spec, such as `container nginx:1.27` or `program python3 app.py`.
#[must_use]
pub fn describe_workload(spec: &ServiceSpec) -> String {
    match spec.workload() {
        Some(Workload::Program(program)) => {
            let words: Vec<&str> = program.command.iter().map(String::as_str).collect();
            format!("program {}", describe_command(&words))
        }
        Some(other) => other.to_string(),
        None => String::new(),
    }
}

fn describe_command(words: &[&str]) -> String {
    let Some((program, arguments)) = words.split_first() else { return String::new() };
    let file_name = program.rsplit('/').next().unwrap_or(program);
    let name = file_name.trim_end_matches(|letter: char| letter.is_ascii_digit() || letter == '.');
    let is_shell = SHELLS.contains(&name);
    if !is_shell && !INTERPRETERS.contains(&name) {
        return (*program).to_owned();
    }

    match arguments {
        ["-c" | "-ec" | "-lc", script, ..] if is_shell => match main_command(script) {
            Some(words) => describe_command(&words),
            None => format!("{program} with a script"),
        },
        [flag @ ("-m" | "-jar"), file, ..] | ["-u", flag @ "-m", file, ..] if is_path(file) => {
            format!("{program} {flag} {file}")
        }
        [file, ..] | ["-u", file, ..] if is_path(file) => format!("{program} {file}"),
        _ => (*program).to_owned(),
    }
}

/// Returns the words of the last command of a shell's script, unless it takes a shell to find them.
fn main_command(script: &str) -> Option<Vec<&str>> {
    // A separator after one of these may be part of a text.
    let end = script.find(['"', '\'', '\\', '`', '(', '{', '<', '>', '#']).unwrap_or(script.len());
    let (plain, rest) = script.split_at(end);

    let mut words: Vec<&str> = plain.trim_end().rsplit([';', '&', '\n']).next()?.split_whitespace().collect();
    if words.first() == Some(&"exec") {
        words.remove(0);
    } else if rest.trim_end().contains([';', '&', '\n']) {
        return None;
    }
    let is_program = words.first().is_some_and(|first| is_path(first) && !["done", "fi", "esac"].contains(first));
    is_program.then_some(words)
}

fn is_path(word: &str) -> bool {
    let is_allowed = |letter: char| letter.is_alphanumeric() || "._-/".contains(letter);
    !word.is_empty() && !word.starts_with('-') && word.chars().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shells_and_interpreters_give_way_to_what_they_run() {
        for (command, expected) in [
            (&["/usr/bin/python3.12", "-u", "app.py", "--port"][..], "/usr/bin/python3.12 app.py"),
            (&["python3", "-m", "http.server", "80"], "python3 -m http.server"),
            (&["sh", "start.sh"], "sh start.sh"),
            (&["sh", "-c", "./migrate && exec gunicorn -b \"127.0.0.1:$PORT\" shop.wsgi"], "gunicorn"),
            (&["bash", "-c", "cd site\nnode server.js\n"], "node server.js"),
            (&["sh", "-c", "while true; do work; done"], "sh with a script"),
            (&["sh", "-c", "echo 'starting'; serve"], "sh with a script"),
        ] {
            assert_eq!(describe_command(command), expected);
        }
    }

    #[test]
    fn arguments_that_may_be_credentials_stay_hidden() {
        for command in [
            &["redis-server", "sesame"][..],
            &["python3", "app.py", "sesame"],
            &["python3", "-c", "sesame"],
            &["sh", "-c", "KEY=sesame serve"],
            &["sh", "-c", "serve sesame"],
            &["sh", "-c", "serve --key 'a; exec sesame'"],
            &["sh", "-c", "serve <<END\nsesame"],
        ] {
            assert!(!describe_command(command).contains("sesame"), "{command:?}");
        }
    }
}
