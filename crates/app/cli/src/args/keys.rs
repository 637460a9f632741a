//! `mainstay keys`.

use super::ClientArgs;

#[derive(Debug, clap::Args)]
pub struct Keys {
    #[command(flatten)]
    pub ask: ClientArgs,
    #[command(subcommand)]
    pub command: KeysCommand,
}

#[derive(Debug, clap::Subcommand)]
pub enum KeysCommand {
    /// List the token, signing, secrets and WireGuard keys. No secret is shown.
    List,
    /// Replace a key while the cell runs. If the command fails, run it again.
    Rotate(RotateKey),
    /// Delete old keys from all control hosts. Older backups then need an older copy of pki/.
    Drop {
        /// The type of the keys.
        #[arg(value_enum, ignore_case = true)]
        key: RetainedKeyType,
    },
}

#[derive(Debug, clap::Args)]
pub struct RotateKey {
    /// The key to replace [default: token, which a terminal must confirm].
    #[arg(value_enum, ignore_case = true)]
    pub key: Option<KeyType>,
    /// For token: also revoke all earlier tokens, in case a key was stolen.
    #[arg(long, alias = "void-tokens")]
    pub revoke_tokens: bool,
    /// For wireguard: only this node. May be repeated.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub node: Vec<String>,
    /// For ca and etcd-ca: continue without this host, which is down and must join again afterwards. May be repeated.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub ignore: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum KeyType {
    /// The keys with which API processes sign tokens. Earlier tokens stay valid until they expire.
    #[value(alias = "tokens")]
    Token,
    /// The keys with which processes sign operations and commands.
    Signing,
    /// The key that encrypts users' credentials and the keys of volumes.
    #[value(alias = "secret")]
    Secrets,
    /// The key that encrypts the other keys in this home. Each control host has its own.
    Unlock,
    /// The keys with which nodes encrypt the traffic between them.
    Wireguard,
    /// The cell's certificate authority.
    Ca,
    /// The certificate authority of etcd.
    EtcdCa,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum RetainedKeyType {
    /// The secrets keys that no stored secret needs.
    #[value(alias = "secret")]
    Secrets,
}
