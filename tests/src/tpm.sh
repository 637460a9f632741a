# Shell functions for the image tiny, which has no tpm2-tools: they send TPM 2.0 commands to /dev/tpm0.

# tpm TAG BODY: sends a command, and prints the response after its header. All in hexadecimal.
tpm() {
    body=$(echo "$2" | tr -d ' ')
    printf '%s%08x%s' "$1" $((${#body} / 2 + 6)) "$body" | xxd -r -p > /tmp/tpm-command
    response=$({ dd if=/tmp/tpm-command bs=4096 >&3 && dd bs=4096 count=1 <&3; } 2>/dev/null 3<>/dev/tpm0 | xxd -p | tr -d '\n')
    code=$(echo "$response" | cut -c13-20)
    [ "$code" = 00000000 ] || { echo "the TPM answers with code '$code'" >&2; return 1; }
    echo "$response" | cut -c21-
}

# An empty password, the owner hierarchy, and the persistent handle of the secret.
PASSWORD='00000009 40000009 0000 00 0000' OWNER=40000001 SECRET=81000100

# TPM2_CreatePrimary of a sealed data object, TPM2_EvictControl, TPM2_FlushContext.
tpm_seal() {
    sensitive=$(printf '%04x 0000 %04x' $((${#1} + 4)) ${#1})$(printf %s "$1" | xxd -p | tr -d '\n')
    created=$(tpm 8002 "00000131 $OWNER $PASSWORD $sensitive 000e 0008 000b 00000452 0000 0010 0000 0000 00000000") || return
    object=$(echo "$created" | cut -c1-8)
    tpm 8002 "00000120 $OWNER $object $PASSWORD $SECRET" > /dev/null && tpm 8001 "00000165 $object" > /dev/null
}

# TPM2_Unseal.
tpm_unseal() {
    unsealed=$(tpm 8002 "0000015e $SECRET $PASSWORD") || return
    echo "$unsealed" | cut -c13-$((12 + 2 * 0x$(echo "$unsealed" | cut -c9-12))) | xxd -r -p
    echo
}
