use std::fmt;
use std::sync::Arc;

use wasmtime::{ExternType, InstancePre};

use crate::abi::{ENTRY, IMPORTS};
use crate::engine::Engine;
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
pub struct InvalidModule(pub(crate) String);

impl Module {
    /// Checks and compiles a module in the binary format. This takes a thread of its own, for about a second for each
    /// megabyte of code.
    ///
    /// # Errors
    /// If it isn't valid, or doesn't have the interface.
    pub async fn compile(bytes: Vec<u8>) -> Result<Self, InvalidModule> {
        let compiled = tiebeam_world::blocking(move || Self::compile_here(&bytes)).await;
        compiled.unwrap_or_else(|error| Err(format!("its compilation has failed: {error}"))).map_err(InvalidModule)
    }

    fn compile_here(bytes: &[u8]) -> Result<Self, String> {
        let engine = Engine::get()?;
        let module = wasmtime::Module::from_binary(&engine.wasmtime, bytes);
        let module = module.map_err(|error| format!("it isn't valid: {}", error.root_cause()))?;

        if let Some(import) = module.imports().find(|import| import.module() != IMPORTS) {
            let from = import.module();
            let name = import.name();
            let hint = "build it for wasm32-unknown-unknown, without crates that need WASI or JavaScript";
            return Err(format!("it imports {name:?} from {from:?}; hint: {hint}"));
        }
        if !matches!(module.get_export(ENTRY), Some(ExternType::Func(_))) {
            return Err(format!("it doesn't export {ENTRY}; hint: name its actors in tiebeam::export!"));
        }

        let code = linker(engine).and_then(|linker| linker.instantiate_pre(&module));
        Ok(Self { code: Arc::new(code.map_err(|error| format!("{error:#}"))?), engine })
    }
}

impl fmt::Debug for Module {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Module").finish_non_exhaustive()
    }
}
