//! The built-in functions, by name.

mod arguments;
mod dates;
mod integers;
mod lists;
mod matchers;
mod numbers;
mod pictures;
mod texts;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::function::{Implementation, Native, Reads};
use super::signature::Signature;

/// Finds a built-in function by its name, without `$`.
pub(super) fn find(name: &str) -> Option<&'static Native> {
    static TABLE: LazyLock<BTreeMap<&'static str, Native>> = LazyLock::new(|| {
        let native = |&(name, signature, arity, implementation): &Entry| {
            (
                name,
                Native {
                    name,
                    signature: Signature::parse_shared(signature),
                    arity,
                    implementation,
                    reads: reads(name),
                },
            )
        };
        FUNCTIONS.iter().map(native).collect()
    });
    TABLE.get(name)
}

fn reads(name: &str) -> Reads {
    match name {
        "clone" | "count" | "exists" | "lookup" | "type" | "string" | "boolean" | "not" => Reads::Nothing,
        "keys" | "spread" => Reads::NestedArrays,
        "formatNumber" => Reads::Everything,
        _ => Reads::FirstLevel,
    }
}

/// Name, signature, how many arguments it takes from functions that call it, and its implementation.
type Entry = (&'static str, &'static str, usize, Implementation);

const FUNCTIONS: [Entry; 69] = [
    ("sum", "<a<n>:n>", 1, numbers::sum),
    ("count", "<a:n>", 1, lists::count),
    ("max", "<a<n>:n>", 1, numbers::max),
    ("min", "<a<n>:n>", 1, numbers::min),
    ("average", "<a<n>:n>", 1, numbers::average),
    ("string", "<x-b?:s>", 1, texts::string),
    ("substring", "<s-nn?:s>", 3, texts::substring),
    ("substringBefore", "<s-s:s>", 2, texts::substring_before),
    ("substringAfter", "<s-s:s>", 2, texts::substring_after),
    ("lowercase", "<s-:s>", 1, texts::lowercase),
    ("uppercase", "<s-:s>", 1, texts::uppercase),
    ("length", "<s-:n>", 1, texts::length),
    ("trim", "<s-:s>", 1, texts::trim),
    ("pad", "<s-ns?:s>", 3, texts::pad),
    ("match", "<s-f<s:o>n?:a<o>>", 3, texts::matches),
    ("contains", "<s-(sf):b>", 2, texts::contains),
    ("replace", "<s-(sf)(sf)n?:s>", 4, texts::replace),
    ("split", "<s-(sf)n?:a<s>>", 3, texts::split),
    ("join", "<a<s>s?:s>", 2, texts::join),
    ("formatNumber", "<n-so?:s>", 3, pictures::format_number),
    ("formatBase", "<n-n?:s>", 2, numbers::format_base),
    ("formatInteger", "<n-s:s>", 2, integers::format_integer),
    ("parseInteger", "<s-s:n>", 2, integers::parse_integer),
    ("number", "<(nsb)-:n>", 1, numbers::number),
    ("floor", "<n-:n>", 1, numbers::floor),
    ("ceil", "<n-:n>", 1, numbers::ceil),
    ("round", "<n-n?:n>", 2, numbers::round),
    ("abs", "<n-:n>", 1, numbers::abs),
    ("sqrt", "<n-:n>", 1, numbers::sqrt),
    ("power", "<n-n:n>", 2, numbers::power),
    ("random", "<n?:n>", 0, numbers::random),
    ("boolean", "<x-:b>", 1, lists::boolean),
    ("not", "<x-:b>", 1, lists::not),
    ("map", "<af>", 2, lists::map),
    ("zip", "<a+>", 0, lists::zip),
    ("filter", "<af>", 2, lists::filter),
    ("single", "<af?>", 2, lists::single),
    ("reduce", "<afj?:j>", 3, lists::reduce),
    ("sift", "<o-f?:o>", 2, lists::sift),
    ("keys", "<x-:a<s>>", 1, lists::keys),
    ("lookup", "<x-s:x>", 2, lists::lookup),
    ("append", "<xx:a>", 2, lists::append),
    ("exists", "<x:b>", 1, lists::exists),
    ("spread", "<x-:a<o>>", 1, lists::spread),
    ("merge", "<a<o>:o>", 1, lists::merge),
    ("reverse", "<a:a>", 1, lists::reverse),
    ("each", "<o-f:a>", 2, lists::each),
    ("error", "<s?:x>", 1, lists::error),
    ("assert", "<bs?:x>", 2, lists::assert),
    ("type", "<x:s>", 1, lists::kind),
    ("sort", "<af?:a>", 2, lists::sort),
    ("shuffle", "<a:a>", 1, lists::shuffle),
    ("distinct", "<x:x>", 1, lists::distinct),
    ("base64encode", "<s-:s>", 1, texts::base64_encode),
    ("base64decode", "<s-:s>", 1, texts::base64_decode),
    ("encodeUrlComponent", "<s-:s>", 1, texts::encode_url_component),
    ("encodeUrl", "<s-:s>", 1, texts::encode_url),
    ("decodeUrlComponent", "<s-:s>", 1, texts::decode_url_component),
    ("decodeUrl", "<s-:s>", 1, texts::decode_url),
    ("toMillis", "<s-s?:n>", 2, dates::to_millis),
    ("fromMillis", "<n-s?s?:s>", 3, dates::from_millis),
    ("now", "<s?s?:s>", 2, dates::now),
    ("millis", "<:n>", 0, dates::millis),
    ("clone", "<(oa)-:o>", 1, lists::clone),
    // AWS Step Functions adds these, since JSONata has nothing in place of its intrinsic functions.
    ("partition", "<an:a>", 2, lists::partition),
    ("range", "<nnn:a>", 3, lists::range),
    ("hash", "<ss?:s>", 2, texts::hash),
    ("uuid", "<:s>", 0, texts::uuid),
    ("parse", "<s-:x>", 1, texts::parse),
];
