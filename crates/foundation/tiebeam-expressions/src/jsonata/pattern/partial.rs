//! Rewrites a pattern so that it also matches where the text ends too early.
//!
//! Each character, class and assertion `x` becomes `(?:x|\z)`. If the new pattern's match in the beginning of a text
//! ends before that beginning does, then a search for the original pattern doesn't read beyond it.

/// Returns the pattern for partial matches of the valid pattern `source`, without capturing groups. Returns `None` if
/// it has the flag `x`, which changes the syntax.
pub(super) fn partial_pattern(source: &str) -> Option<String> {
    let mut partial = String::new();
    let mut rest = source;
    while let Some(first) = rest.chars().next() {
        let length = match first {
            '\\' => escape_length(rest)?,
            '[' => class_length(rest)?,
            '{' => rest.find('}')? + 1,
            '(' if rest.starts_with("(?") => rest.find([':', ')', '>'])? + 1,
            other => other.len_utf8(),
        };
        let (token, after) = rest.split_at_checked(length)?;
        rest = after;

        match first {
            '(' if token == "(" || token.ends_with('>') => partial.push_str("(?:"),
            '(' if token.contains('x') => return None,
            '(' | ')' | '|' | '*' | '+' | '?' | '{' => partial.push_str(token),
            _ => partial.extend(["(?:", token, r"|\z)"]),
        }
    }
    Some(partial)
}

/// Returns the bytes of the escape sequence with which `text` begins.
fn escape_length(text: &str) -> Option<usize> {
    Some(match text.as_bytes() {
        [_, b'x' | b'u' | b'U', b'{', ..] | [_, b'b', b'{', b'a'..=b'z', ..] => text.find('}')? + 1,
        [_, b'x', ..] => 4,
        [_, b'u', ..] => 6,
        [_, b'U', ..] => 10,
        _ => 1 + text[1..].chars().next()?.len_utf8(),
    })
}

/// Returns the bytes of the class with which `text` begins.
fn class_length(text: &str) -> Option<usize> {
    let rest = text[1..].strip_prefix('^').unwrap_or_else(|| &text[1..]);
    // A bracket in the first place is a member.
    let mut rest = rest.strip_prefix(']').unwrap_or(rest);
    loop {
        let length = match rest.chars().next()? {
            ']' => return Some(text.len() - rest.len() + 1),
            '\\' => escape_length(rest)?,
            '[' if rest.starts_with("[:") => rest.find(":]")? + 2,
            other => other.len_utf8(),
        };
        rest = rest.get(length..)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_atom_may_be_the_end_of_the_text() {
        for (source, expected) in [
            (r"(é|\.)+?", r"(?:<é>|<\.>)+?"),
            (r"(?<year>\d{2,4})(?i:a)$", r"(?:<\d>{2,4})(?i:<a>)<$>"),
            (r"[^]\](][[:alpha:]|]", r"<[^]\](]><[[:alpha:]|]>"),
            (r"\x41\u{e9}\b{end}", r"<\x41><\u{e9}><\b{end}>"),
        ] {
            assert_eq!(partial_pattern(source), Some(expected.replace('<', "(?:").replace('>', r"|\z)")));
        }
        assert_eq!(partial_pattern("(?x)a #b"), None);
    }
}
