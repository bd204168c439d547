//! Removes the comments that Avro for Java allows in the JSON of a schema.

/// Returns `text` with blanks for its comments, so that errors name the same lines.
pub(super) fn without_comments(text: &str) -> String {
    let mut json = String::with_capacity(text.len());
    let mut is_in_string = false;
    let mut is_escaped = false;
    let mut rest = text;
    while let Some(next) = rest.chars().next() {
        if !is_in_string && let Some(length) = comment_length(rest) {
            json.extend(rest[..length].chars().map(|hidden| if hidden == '\n' { '\n' } else { ' ' }));
            rest = &rest[length..];
            continue;
        }

        is_in_string ^= next == '"' && !is_escaped;
        is_escaped = next == '\\' && !is_escaped;
        json.push(next);
        rest = &rest[next.len_utf8()..];
    }
    json
}

/// Returns the bytes of the comment with which `text` begins. One that isn't closed reaches to the end.
fn comment_length(text: &str) -> Option<usize> {
    let end = if text.starts_with("//") {
        text.find(['\r', '\n'])
    } else {
        text.strip_prefix("/*")?.find("*/").map(|inner| inner + "/**/".len())
    };
    Some(end.unwrap_or(text.len()))
}
