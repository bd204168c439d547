use std::cell::Cell;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_wire::value;

thread_local! {
    /// Whether a state is being written or read. Only then may it contain open calls.
    pub(crate) static IS_MIGRATING: Cell<bool> = const { Cell::new(false) };
}

/// The state of an actor on its way from one code to another. It has the names of its fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct State(pub(crate) Vec<u8>);

impl State {
    /// Writes a value.
    ///
    /// # Errors
    /// If its `Serialize` fails, or it is nested deeper than 128 levels.
    pub fn of<T: Serialize + ?Sized>(value: &T) -> Result<Self, String> {
        value::encode(value).map(Self).map_err(|error| error.to_string())
    }

    /// Reads the state as a `T`, which may lack some of its fields.
    ///
    /// # Errors
    /// Names the field that is missing or doesn't fit.
    pub fn read<T: DeserializeOwned>(&self) -> Result<T, String> {
        value::decode(&self.0).map_err(|error| error.to_string())
    }
}
