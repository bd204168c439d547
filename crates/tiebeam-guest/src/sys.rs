//! The three functions that a module imports from its node.

#[cfg(not(target_family = "wasm"))]
pub(crate) use self::native::*;
#[cfg(target_family = "wasm")]
pub(crate) use self::wasm::*;

#[cfg(target_family = "wasm")]
#[expect(unsafe_code, reason = "imports take addresses")]
mod wasm {
    mod import {
        #[link(wasm_import_module = "tiebeam")]
        unsafe extern "C" {
            pub(super) fn read(to: *mut u8);
            pub(super) fn write(from: *const u8, length: usize);
            pub(super) fn request(head: *const u8, head_length: usize, body: *const u8, body_length: usize) -> i32;
        }
    }

    /// Returns the input of this call or the last answer, whose length the node has given.
    pub(crate) fn read(length: u32) -> Vec<u8> {
        let mut bytes = vec![0; length as usize];
        // SAFETY: the node writes as many bytes as it has announced.
        unsafe { import::read(bytes.as_mut_ptr()) };
        bytes
    }

    /// Sets the output of this call.
    pub(crate) fn write(bytes: &[u8]) {
        // SAFETY: the node only reads these bytes.
        unsafe { import::write(bytes.as_ptr(), bytes.len()) };
    }

    /// Returns the answer, or an error in JSON.
    pub(crate) fn request(head: &[u8], body: &[u8]) -> Result<Vec<u8>, Vec<u8>> {
        // SAFETY: the node only reads these bytes.
        let length = unsafe { import::request(head.as_ptr(), head.len(), body.as_ptr(), body.len()) };
        u32::try_from(length).map(read).map_err(|_| read(!length as u32))
    }
}

/// Lets the code of a module be compiled and tested without a node.
#[cfg(not(target_family = "wasm"))]
mod native {
    use std::cell::RefCell;
    use std::collections::VecDeque;

    /// A fake node for tests. It supplies the input and the answers, and records the output and the requests.
    #[derive(Default)]
    pub(crate) struct Node {
        pub(crate) input: Vec<u8>,
        pub(crate) output: Vec<u8>,
        pub(crate) requests: Vec<(Vec<u8>, Vec<u8>)>,
        pub(crate) answers: VecDeque<Result<Vec<u8>, Vec<u8>>>,
    }

    thread_local! {
        pub(crate) static NODE: RefCell<Node> = RefCell::default();
    }

    pub(crate) fn read(_: u32) -> Vec<u8> {
        NODE.with_borrow_mut(|node| std::mem::take(&mut node.input))
    }

    pub(crate) fn write(bytes: &[u8]) {
        NODE.with_borrow_mut(|node| node.output = bytes.to_vec());
    }

    pub(crate) fn request(head: &[u8], body: &[u8]) -> Result<Vec<u8>, Vec<u8>> {
        NODE.with_borrow_mut(|node| {
            node.requests.push((head.to_vec(), body.to_vec()));
            node.answers.pop_front().unwrap_or_else(|| Err(br#""this code doesn't run within a node""#.to_vec()))
        })
    }
}
