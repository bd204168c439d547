//! The whole `tiebeam` command. Its code is in `tiebeam-lite`; this package's manifest enables the integrations.

fn main() -> std::process::ExitCode {
    tiebeam_lite::main()
}
