//! What a declaration of an operation consists of. [`operations!`](crate::operations!) writes declarations.

mod argument;
mod declare;
pub mod format;
mod request;

pub use bytes::Bytes;
pub use http::Method;
#[doc(hidden)]
pub use schemars;
use schemars::{Schema, SchemaGenerator};

pub use self::argument::Argument;
pub(crate) use self::declare::choices;
use self::format::{AnswerFormat, Content};
pub use self::request::{InvalidRequest, RequestReader, RequestWriter};

/// A request to the admin API. A value holds the parameters and the body.
pub trait Operation: Sized + Send + 'static {
    /// The format and the type of a successful answer.
    type Answer: AnswerFormat;

    /// Everything that is known of the operation without a request.
    #[doc(hidden)]
    const DECLARATION: &'static Declaration;

    /// Writes the parameters and the body.
    #[doc(hidden)]
    fn write(&self, request: &mut RequestWriter);

    /// Reads the parameters and the body.
    ///
    /// # Errors
    /// Returns [`InvalidRequest`] if one of them is missing or invalid.
    #[doc(hidden)]
    fn read(request: &RequestReader<'_>) -> Result<Self, InvalidRequest>;

    /// Returns the HTTP request, whose address is only a path and a query.
    ///
    /// # Errors
    /// Returns [`InvalidRequest`] if the parameters are too long for an address.
    #[doc(hidden)]
    fn to_request(&self) -> Result<http::Request<Bytes>, InvalidRequest> {
        let mut request = RequestWriter::new(Self::DECLARATION);
        self.write(&mut request);
        request.finish()
    }
}

/// The weakest caller that may use an operation. Each role includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Anyone who reaches the address, even a page of another site in a browser. For cheap reads.
    AnySite,
    /// Anyone who reaches the address.
    Public,
    /// A user who may read everything.
    Viewer,
    /// A user who may also change keys, settings, topics and workflows.
    Operator,
    /// A user who may also change the cluster itself, a program on the node's machine, or an administrator with a
    /// certificate.
    Administrator,
}

impl Role {
    /// Returns the role's name.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::AnySite => "any site",
            Self::Public => "public",
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Administrator => "administrator",
        }
    }
}

/// Whose changes the audit log records. It never records reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audit {
    /// Those of all callers.
    All,
    /// All but those of programs on the node's machine, which may write data thousands of times a second.
    Remote,
}

/// The declaration of an operation.
#[derive(Debug)]
pub struct Declaration {
    /// The name of its type, such as `PutKey`.
    pub name: &'static str,
    /// The area to which it belongs, such as `keys`.
    pub tag: &'static str,
    /// Its documentation. The first paragraph is the summary.
    pub documentation: &'static str,
    /// The HTTP method. No two operations have the same method and path.
    pub method: Method,
    /// Its path. `{name}` is a parameter of one segment, `{*name}` one that takes the rest of the path.
    pub path: &'static str,
    /// The weakest caller that may use it.
    pub role: Role,
    /// Whose changes the audit log records.
    pub audit: Audit,
    /// Its parameters, first those in the path.
    pub parameters: &'static [Parameter],
    /// The body of a request, if it has one.
    pub body: Option<Body>,
    /// The possible contents of a successful answer; empty if it has no body.
    pub answer: &'static [Content],
    /// Whether an answer with status 503 may have the content of a successful one.
    pub is_probe: bool,
}

impl Declaration {
    /// Returns the name in snake case, as OpenAPI has it: `put_key`.
    #[must_use]
    pub fn id(&self) -> String {
        let word_start = |letter: char| letter.is_ascii_uppercase().then_some('_');
        let letters = self.name.chars().flat_map(|letter| word_start(letter).into_iter().chain([letter]));
        letters.skip(1).collect::<String>().to_ascii_lowercase()
    }

    /// Returns the path as OpenAPI writes it, without asterisks.
    #[must_use]
    pub fn template(&self) -> String {
        self.path.replace("{*", "{")
    }

    /// Returns the first paragraph of the documentation, without its full stop.
    #[must_use]
    pub fn summary(&self) -> String {
        plain_text(self.documentation).lines().next().unwrap_or_default().trim_end_matches('.').to_owned()
    }
}

/// A parameter of an operation.
#[derive(Debug)]
pub struct Parameter {
    /// The name in the path's template or in the query.
    pub name: &'static str,
    /// The doc comment of the parameter, which becomes its description in OpenAPI.
    pub documentation: &'static str,
    /// Where a request has it.
    pub location: Location,
    /// Returns its JSON Schema.
    pub schema: fn(&mut SchemaGenerator) -> Schema,
}

/// Where a request has a parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Location {
    /// In the path.
    Path,
    /// In the query, always.
    RequiredQuery,
    /// In the query, or nowhere.
    OptionalQuery,
}

/// The body of a request.
#[derive(Debug)]
pub struct Body {
    /// The doc comment of the body, which becomes its description in OpenAPI.
    pub documentation: &'static str,
    /// Its media type and schema.
    pub content: Content,
}

/// Joins the lines of each paragraph of a documentation comment.
pub(crate) fn plain_text(documentation: &str) -> String {
    let join = |paragraph: &str| paragraph.split_whitespace().collect::<Vec<_>>().join(" ");
    documentation.split("\n\n").map(join).collect::<Vec<_>>().join("\n\n")
}
