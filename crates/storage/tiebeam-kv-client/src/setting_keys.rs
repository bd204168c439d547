//! Names the keys of a setting, for those who guard reads.

use crate::settings::Setting;
use crate::table::row_key;

/// Returns the keys that [`Settings::get`](crate::settings::Settings::get) reads for `path` on the node with this name.
#[must_use]
pub fn setting_keys(node: &str, path: &str) -> [String; 2] {
    [Some(node), None].map(|node| row_key::<Setting>(&Setting::row_key(node, path)))
}
