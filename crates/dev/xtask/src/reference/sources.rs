use std::path::Path;

use crate::Tree;

/// What the pages are generated from.
#[derive(Clone, Copy, Debug)]
pub struct Sources<'a> {
    /// The files of the repository.
    pub tree: &'a Tree,
    /// The program `tiebeam`, built from these files.
    pub program: &'a Path,
}
