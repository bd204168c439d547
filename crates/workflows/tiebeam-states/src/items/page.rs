//! Carries a file or a list of any size, one page for each task.

use crate::value::Value;

const CONTENT_FIELD: &str = "tiebeam.page";
const NEXT_FIELD: &str = "next";

/// The result of a task that reads a part of a map's items. Journals store it.
#[derive(Clone, Debug, PartialEq)]
pub struct ItemPage {
    pub(crate) content: Value,
    pub(crate) next: Option<Value>,
}

impl ItemPage {
    /// The field in the input of a task that may answer with a page. It is null for a map's first page, true for
    /// that of a listed file, and else the cursor that the previous page had.
    ///
    /// A task may ignore it, and answer with the whole file.
    pub const CURSOR_FIELD: &str = "tiebeam.cursor";

    /// Makes a page of a text that may end anywhere, or of an array of listed objects. `next` is the cursor of the next
    /// page, if there is one.
    #[must_use]
    pub const fn new(content: Value, next: Option<Value>) -> Self {
        Self { content, next }
    }

    /// Reads the result of a task. One that isn't a page is the whole content.
    pub(crate) fn of_result(result: Value) -> Self {
        let Some(content) = result.get(CONTENT_FIELD) else { return Self::new(result, None) };
        Self::new(content.clone(), result.get(NEXT_FIELD).cloned())
    }
}

impl From<ItemPage> for Value {
    fn from(ItemPage { content, next }: ItemPage) -> Self {
        Self::object([(CONTENT_FIELD, content)].into_iter().chain(next.map(|next| (NEXT_FIELD, next))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_matches_golden_bytes() {
        let page = ItemPage::new("a,".into(), Some("c".into()));
        assert_eq!(Value::from(page.clone()).to_string(), r#"{"tiebeam.page":"a,","next":"c"}"#);
        assert_eq!(ItemPage::of_result(page.clone().into()), page);
    }
}
