//! Which of the command line's shared options a command uses.

/// The shared options that have an effect on a command, and how the command ends. The command line
/// rejects every other option before the command runs, so that none is ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// `--endpoints`: it contacts nodes that none of its own arguments names.
    pub endpoints: bool,
    /// `--timeout`: it waits for a response.
    pub timeout: bool,
    /// `--certs`: when it connects to a port that can have TLS.
    pub certs: Certs,
    /// `--json`: it prints responses.
    pub json: bool,
    /// `--value`: it responds with [`Session::value`](crate::Session::value).
    pub value: bool,
    /// `--escaped`: it reads an argument with [`Session::bytes`](crate::Session::bytes).
    pub escaped: bool,
    /// It runs until Ctrl-C, which counts as success. Other commands exit with 130, because their
    /// work or their output is incomplete.
    pub until_ctrl_c: bool,
}

/// When a command uses certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Certs {
    /// For its requests.
    Always,
    /// Only in [`Session::other_address`](crate::Session::other_address), and therefore not with
    /// `--endpoints`.
    ToFindNodes,
    /// It connects to no port with TLS.
    Never,
}

impl Usage {
    /// A command that contacts no node.
    pub const LOCAL: Self = Self {
        endpoints: false,
        timeout: false,
        certs: Certs::Never,
        json: true,
        value: false,
        escaped: false,
        until_ctrl_c: false,
    };

    /// A command that sends requests to the nodes and prints their responses.
    pub const REQUEST: Self =
        Self { endpoints: true, timeout: true, certs: Certs::Always, ..Self::LOCAL };
}
