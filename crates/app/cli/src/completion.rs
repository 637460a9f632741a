//! Shell completion. clap's scripts know the commands and options. A hook in each script asks this program for the
//! names of nodes, hosts, configuration keys and images.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Arg, ArgAction, Command, CommandFactory};
use clap_complete::Shell;
use proto::join::v1::ListHostsRequest;
use proto::join::v1::host_service_client::HostServiceClient;

use super::args::{Args, ClientArgs, RemoteArgs};
use super::client::choice::Choice;
use super::client::{Cell, Connection};
use super::image::catalog::{RELEASES, Release};
use super::remote::Account;
use super::{ask, command_line, stdout};

/// A cell that hangs must not block the shell.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(2);
/// As for the main thread, on which other commands make these calls.
const STACK_BYTES: usize = 8 << 20;

/// The start of the main function in the scripts for bash and zsh.
const FUNCTION_START: &str = "_mainstay() {\n";
/// It avoids `compgen -W`, which would expand the names.
const BASH_HOOK: &str = r#"    local names name
    if [[ $2 != -* ]] && names=$("$1" argument-values -- "${COMP_WORDS[@]:1:COMP_CWORD-1}" 2>/dev/null); then
        COMPREPLY=()
        while read -r name; do
            [[ -n $name && $name == "$2"* ]] && COMPREPLY+=("$name")
        done <<< "$names"
        compopt +o default +o bashdefault 2>/dev/null
        return 0
    fi
"#;
const ZSH_HOOK: &str = r#"    local names
    if [[ $PREFIX != -* ]] && names=$($words[1] argument-values -- "${(@Q)words[2,CURRENT-1]}" 2>/dev/null); then
        compadd -- ${(f)names}
        return
    fi
"#;
const FISH_HOOK: &str = r"function __fish_mainstay_find_names
    set -l words (commandline -opc)
    set -g __fish_mainstay_names ($words[1] argument-values -- $words[2..-1] 2>/dev/null)
end
complete -c mainstay -n __fish_mainstay_find_names -f -a '$__fish_mainstay_names'
complete -c mainstay -n '__fish_prev_arg_in --node --lose --host; and __fish_mainstay_find_names' \
    -l node -l lose -l host -x -a '$__fish_mainstay_names'
";

/// The type of an argument whose values clap does not know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ValueType {
    Node,
    Host,
    ConfigKey,
    Distribution,
}

/// Prints the completion script of a shell.
pub fn print_script(shell: Shell) -> anyhow::Result<()> {
    let all = Args::command();
    // clap would offer hidden commands, and does not know that common options may precede a command.
    let mut root = Command::new("mainstay")
        .version(daemon::process::RELEASE)
        .args(all.get_arguments().cloned())
        .arg(Arg::new("home").long("home"))
        .arg(Arg::new("output").long("output").short('o').value_parser(["table", "json"]))
        .arg(Arg::new("json").long("json").action(ArgAction::SetTrue))
        .subcommands(all.get_subcommands().filter(|command| !command.is_hide_set()).cloned());
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut root, "mainstay", &mut script);
    let mut script = String::from_utf8(script)?;
    if shell == Shell::Fish {
        script += FISH_HOOK;
    } else {
        let hook = if shell == Shell::Zsh { ZSH_HOOK } else { BASH_HOOK };
        script = script.replacen(FUNCTION_START, &format!("{FUNCTION_START}{hook}"), 1);
    }
    stdout::write(&script).map(drop)
}

/// Prints the values of the argument that follows `words`, one on each line. `false`: the script completes it.
pub fn print_values(words: &[String]) -> anyhow::Result<bool> {
    let words = split_options(words);
    let values = match find_value_type(&words) {
        None => return Ok(false),
        Some(ValueType::Node) => list_nodes(&words).unwrap_or_default(),
        Some(ValueType::Host) => list_hosts(&words).unwrap_or_default(),
        Some(ValueType::ConfigKey) => {
            config::keys::TABLE.iter().map(|spec| config::keys::display_name(spec.name).to_owned()).collect()
        }
        Some(ValueType::Distribution) => RELEASES.iter().map(Release::name).collect(),
    };
    stdout::write(&(values.join("\n") + "\n")).map(|_| true)
}

/// Converts `--option=value` into two words. bash passes it as three.
fn split_options(words: &[String]) -> Vec<&str> {
    let words = words.iter().filter(|word| *word != "=");
    words.flat_map(|word| word.splitn(if word.starts_with("--") { 2 } else { 1 }, '=')).collect()
}

fn find_value_type(words: &[&str]) -> Option<ValueType> {
    let mut root = command_line::build_command();
    root.build();
    let mut command = &root;
    let mut path = Vec::new();
    let mut position = 0;
    let mut words = words.iter().copied();
    while let Some(word) = words.next() {
        if word.starts_with('-') {
            let option = command.get_opts().find(|option| option.get_long() == word.strip_prefix("--"));
            let has_value = option.is_some() || command_line::measure_common_option(word) == Some(2);
            if has_value && words.next().is_none() {
                return classify(&path, option?);
            }
        } else if let Some(child) = command.find_subcommand(word) {
            command = child;
            path.push(child.get_name());
        } else {
            position += 1;
        }
    }
    let list = command.get_positionals().find(|argument| matches!(argument.get_action(), ArgAction::Append));
    classify(&path, command.get_positionals().nth(position).or(list)?)
}

fn classify(path: &[&str], argument: &Arg) -> Option<ValueType> {
    match (path, argument.get_id().as_str()) {
        (_, "node" | "lose") | (["node", _], "name" | "names") | (["reservation", _], "host") => Some(ValueType::Node),
        (["host", "show" | "remove"], "name") => Some(ValueType::Host),
        (["config", _], "key") => Some(ValueType::ConfigKey),
        (["image", _], "distribution") => Some(ValueType::Distribution),
        _ => None,
    }
}

/// The cell that the line selects. The shell has not removed its quotes, or expanded its tilde.
fn choose_cell(words: &[&str]) -> anyhow::Result<Choice> {
    let find =
        |flag: &str| words.windows(2).rfind(|pair| pair[0] == flag).map(|pair| pair[1].trim_matches(['"', '\'']));
    let expand = |dir: &str| match dir.strip_prefix("~/").zip(std::env::var_os("HOME")) {
        Some((below, user_dir)) => PathBuf::from(user_dir).join(below),
        None => PathBuf::from(dir),
    };
    let remote = RemoteArgs {
        os_cloud: find("--os-cloud").map(str::to_owned),
        os_region_name: None,
        cell_url: find("--cell-url").map(str::parse).transpose()?,
    };
    let mut args = ClientArgs::new(find("--home").map(expand), remote);
    args.home = args.home.or_else(|| std::env::var_os("MAINSTAY_HOME").map(PathBuf::from));
    Choice::resolve(&args)
}

fn fetch_names(
    words: &[&str],
    fetch: impl AsyncFnOnce(&Connection) -> anyhow::Result<Vec<String>> + Send + 'static,
) -> Option<Vec<String>> {
    // A cloud would log in at each key press, and could prompt.
    let choice = choose_cell(words).ok().filter(|choice| !matches!(choice, Choice::Remote(Account::Cloud(_))))?;
    let (sender, names) = std::sync::mpsc::channel();
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
    thread.spawn(move || drop(sender.send(Cell::open(&choice).and_then(|cell| cell.run(fetch))))).ok()?;
    names.recv_timeout(ANSWER_WAIT_MAX).ok()?.ok()
}

fn list_nodes(words: &[&str]) -> Option<Vec<String>> {
    fetch_names(words, async |connection| {
        Ok(ask::fetch_nodes(connection).await?.nodes.into_iter().map(|node| node.name).collect())
    })
}

fn list_hosts(words: &[&str]) -> Option<Vec<String>> {
    fetch_names(words, async |connection| {
        let channel = connection.coordinator().await?.channel(ANSWER_WAIT_MAX);
        let hosts = HostServiceClient::new(channel).list_hosts(ListHostsRequest {}).await?.into_inner().hosts;
        Ok(hosts.into_iter().map(|host| host.name).collect())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn type_of_the_next_argument_is_found() {
        for (line, expected) in [
            ("node drain", Some(ValueType::Node)),
            ("--home = h node drain --concurrency=4 --plan -o json", Some(ValueType::Node)),
            ("node approve n1", Some(ValueType::Node)),
            ("node remove", Some(ValueType::Node)),
            ("why-not web", Some(ValueType::Node)),
            ("what-if --lose", Some(ValueType::Node)),
            ("config set a b --node", Some(ValueType::Node)),
            ("config set", Some(ValueType::ConfigKey)),
            ("host remove", Some(ValueType::Host)),
            ("image add", Some(ValueType::Distribution)),
            ("node", None),
            ("node drain n1", None),
            ("node drain --home", None),
            ("keys rotate", None),
        ] {
            let words: Vec<_> = line.split(' ').map(str::to_owned).collect();
            assert_eq!(find_value_type(&split_options(&words)), expected, "{line}");
        }
    }
}
