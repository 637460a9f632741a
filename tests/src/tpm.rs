//! Seals a secret in the TPM of a guest of the image `tiny`, and unseals it.

/// Defines `tpm_seal TEXT` and `tpm_unseal`. They need root, and print the TPM's response code if they fail.
pub const FUNCTIONS: &str = include_str!("tpm.sh");

/// User data that seals `secret`, a single word, at the first boot. From then on, in every boot, the guest unseals it
/// each second and prints `unsealed SECRET BOOT COUNT` on its console.
pub fn user_data(secret: &str) -> String {
    format!(
        r#"#!/bin/sh
cat > /var/tpm.sh <<'SCRIPT'
{FUNCTIONS}
SCRIPT
cat > /var/unseal <<'SCRIPT'
. /var/tpm.sh
boot=$(cut -c1-8 /proc/sys/kernel/random/boot_id) count=0
while sleep 1; do
  count=$((count + 1))
  echo "unsealed $(tpm_unseal 2>&1) $boot $count" > /dev/ttyS0
done
SCRIPT
. /var/tpm.sh
tpm_seal {secret}
echo '::once:/bin/sh /var/unseal' >> /etc/inittab
sync
sh /var/unseal > /dev/null 2>&1 &
"#
    )
}

/// The last complete report of [`user_data`] in a console log, without its first word.
pub fn last_report(console: &str) -> Option<&str> {
    let (complete, _) = console.rsplit_once('\n')?;
    complete.lines().rev().find_map(|line| Some(line.split_once("unsealed ")?.1.trim()))
}
