//! The Unix users of this host. Only files are read: a name service may be down during an emergency.

use std::fs;

const USERS: &str = "/etc/passwd";

/// The name of a user or a group in its `database`, such as `/etc/passwd`.
pub fn find_name(database: &str, id: u32) -> Option<String> {
    let lines = fs::read_to_string(database).ok()?;
    let id = id.to_string();
    let line = lines.lines().find(|line| line.split(':').nth(2) == Some(id.as_str()))?;
    line.split(':').next().map(str::to_owned)
}

/// The user that runs this process, after the users that have switched to it: `alice as root`.
pub fn describe_current() -> String {
    let read_variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let switched_from = read_variable("SUDO_USER").or_else(|| read_variable("DOAS_USER"));
    let name_user = |id: u32| {
        // A user of a directory is not in the file, but sudo knows its name.
        let is_sudo_user = read_variable("SUDO_UID") == Some(id.to_string());
        let name = find_name(USERS, id).or_else(|| switched_from.clone().filter(|_| is_sudo_user));
        name.unwrap_or_else(|| format!("uid {id}"))
    };
    let users = [read_login_id().map(name_user), switched_from.clone(), read_own_id().map(name_user)];
    let mut users: Vec<String> = users.into_iter().flatten().collect();
    users.dedup();
    users.join(" as ")
}

/// The user that has logged in. Unlike the environment, it survives `sudo su -`.
fn read_login_id() -> Option<u32> {
    let text = fs::read_to_string("/proc/self/loginuid").ok()?;
    // Services and containers have no login.
    text.trim().parse().ok().filter(|id| *id != u32::MAX)
}

fn read_own_id() -> Option<u32> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    status.lines().find_map(|line| line.strip_prefix("Uid:"))?.split_whitespace().next()?.parse().ok()
}
