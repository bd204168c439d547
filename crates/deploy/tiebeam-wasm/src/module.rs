use std::fmt;
use std::sync::Arc;

use wasmtime::{ExternType, InstancePre};

use crate::abi::{ENTRY, IMPORTS};
use crate::engine::Engine;
use crate::error::LoadError;
use crate::sandbox::{State, linker};

/// A compiled WebAssembly module. Cheap to clone.
#[derive(Clone)]
pub struct Module {
    pub(crate) code: Arc<InstancePre<State>>,
    pub(crate) engine: &'static Engine,
}

/// Says why a module can't run.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the module can't be used: {0}")]
pub struct InvalidModule(pub(crate) LoadError);

impl Module {
    /// Checks and compiles a module in the binary format. This takes a thread of its own, for about a second for each
    /// megabyte of code.
    ///
    /// # Errors
    /// If it isn't valid, or doesn't have the interface.
    pub async fn compile(bytes: Vec<u8>) -> Result<Self, InvalidModule> {
        let compiled = tiebeam_world::blocking(move || Self::compile_here(&bytes)).await;
        compiled
            .unwrap_or_else(|error| Err(LoadError::Compilation { reason: error.to_string() }))
            .map_err(InvalidModule)
    }

    fn compile_here(bytes: &[u8]) -> Result<Self, LoadError> {
        let engine = Engine::get()?;
        let module = wasmtime::Module::from_binary(&engine.wasmtime, bytes);
        let module = module.map_err(|error| LoadError::Malformed { reason: error.root_cause().to_string() })?;

        if let Some(import) = module.imports().find(|import| import.module() != IMPORTS) {
            return Err(LoadError::ForeignImport { name: import.name().to_owned(), from: import.module().to_owned() });
        }
        if !matches!(module.get_export(ENTRY), Some(ExternType::Func(_))) {
            return Err(LoadError::NoEntry);
        }

        let code = linker(engine).and_then(|linker| linker.instantiate_pre(&module));
        let code = code.map_err(|error| LoadError::Link { reason: format!("{error:#}") })?;
        Ok(Self { code: Arc::new(code), engine })
    }
}

impl fmt::Debug for Module {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Module").finish_non_exhaustive()
    }
}
