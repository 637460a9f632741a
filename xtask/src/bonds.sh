# The scenario of the suite `bonds`: `bonds.sh prepare|check MANAGER`. Both stages run at each of the host's two boots.
#
# The host has 10.0.0.1 on the bond of eth0 and eth1, and 10.0.30.1 on VLAN 30 of that. The site has the address 9 in each subnet.
set -euo pipefail
manager=$2
connected=/var/lib/connected

configure_ifupdown() {
  cat > /etc/network/interfaces <<END
auto bond0
iface bond0 inet static
    address 10.0.0.1/24
    gateway 10.0.0.9
    bond-slaves eth0 eth1
    bond-mode active-backup
    bond-miimon 100

auto bond0.30
iface bond0.30 inet static
    address 10.0.30.1/24
END
}

configure_networkd() {
  cd /etc/systemd/network
  printf '[NetDev]\nName=bond0\nKind=bond\n[Bond]\nMode=active-backup\nMIIMonitorSec=0.1\n' > 10-bond.netdev
  printf '[NetDev]\nName=storage\nKind=vlan\n[VLAN]\nId=30\n' > 10-storage.netdev
  printf '[Match]\nName=eth0 eth1\n[Network]\nBond=bond0\n' > 20-ports.network
  printf '[Match]\nName=bond0\n[Network]\nAddress=10.0.0.1/24\nGateway=10.0.0.9\nVLAN=storage\n' > 20-bond.network
  printf '[Match]\nName=storage\n[Network]\nAddress=10.0.30.1/24\n' > 20-storage.network
  systemctl --quiet enable systemd-networkd
}

configure_netplan() {
  install -m 600 /dev/stdin /etc/netplan/50-site.yaml <<END
network:
  version: 2
  ethernets: {eth0: {}, eth1: {}}
  bonds:
    bond0:
      interfaces: [eth0, eth1]
      parameters: {mode: active-backup, mii-monitor-interval: 100}
      addresses: [10.0.0.1/24]
      routes: [{to: default, via: 10.0.0.9}]
  vlans:
    storage: {id: 30, link: bond0, addresses: [10.0.30.1/24]}
END
}

prepare() {
  [ ! -e $connected ] || return 0
  echo c1 > /etc/hostname
  : > /etc/resolv.conf
  cat > /etc/systemd/system/scenario.service <<END
[Unit]
After=network-online.target
Wants=network-online.target
[Service]
ExecStart=/first $manager
StandardOutput=tty
TTYPath=/dev/ttyS0
[Install]
WantedBy=multi-user.target
END
  systemctl --quiet enable scenario
  systemctl --quiet mask serial-getty@ttyS0
  "configure_$manager"
}

site() {
  ip netns exec site "$@"
}

create_site() {
  ip netns add site
  ip link set eth2 netns site up
  site ip address add 10.0.0.9/24 dev eth2
  for vlan in 20 30; do
    site ip link add link eth2 name "vlan$vlan" up type vlan id $vlan
    site ip address add "10.0.$vlan.9/24" dev "vlan$vlan"
  done
}

# Waits until each address answers a full-size ping from the site.
await_ping() {
  local deadline=$((SECONDS + 600))
  for address; do
    until site ping -c1 -W2 -s1472 -M 'do' "$address" > /dev/null; do
      [ $SECONDS -lt $deadline ] || { echo "$manager, after $SECONDS s: $address does not answer"; return 1; }
      sleep 1
    done
    echo "$manager, after $SECONDS s: $address answers"
  done
}

read_cloud() {
  sed -n "s/^ *$1: *//p" /var/lib/mainstay/clouds.yaml | head -1 | tr -d "\"'"
}

# `call PATH [OPTIONS]` sends a request to the API.
call() {
  local url
  url=$(read_cloud auth_url)
  curl --silent --show-error --fail-with-body --cacert "$(read_cloud cacert)" -H 'Content-Type: application/json' \
    -H "X-Auth-Token: ${token:-}" "${url%/identity*}$1" "${@:2}"
}

# Creates a server on the network of this name, which gets this address.
create_server() {
  local login image flavor network body
  login=$(jq -n --arg password "$(read_cloud password)" '{auth: {
    identity: {methods: ["password"], password: {user: {name: "admin", domain: {id: "default"}, password: $password}}},
    scope: {project: {name: "admin", domain: {id: "default"}}}}}')
  token=$(call /identity/v3/auth/tokens --data "$login" --output /dev/null --write-out '%header{x-subject-token}')
  image=$(call '/image/v2/images?name=tiny' | jq '.images[0].id')
  flavor=$(call /compute/v2.1/flavors | jq '.flavors[] | select(.name == "m1.tiny").id')
  network=$(call "/network/v2.0/networks?name=$1" | jq '.networks[0].id')
  body="{server: {name: \"$1\", imageRef: $image, flavorRef: $flavor, security_groups: [{name: \"$1\"}],
    networks: [{uuid: $network, fixed_ip: \"$2\"}]}}"
  call /compute/v2.1/servers --data "$(jq -n "$body")" | jq -c .server.id
}

assert_bridged() {
  ip -brief address show br-lan | grep 10.0.0.1/24
  ip route show default | grep br-lan
  ip -brief link show master br-lan | grep bond0
  [ "$(wc -w < /sys/class/net/bond0/bonding/slaves)" = 2 ]
}

# `expect_failure TEXT COMMAND...`. The text shows that the command has failed for the intended reason.
expect_failure() {
  local output
  if output=$("${@:2}" 2>&1); then return 1; fi
  echo "$output"
  [[ $output == *"$1"* ]]
}

# A bridge that receives nothing makes the host revert. That must leave the bond whole.
check_revert() {
  nft 'add table bridge deaf; add chain bridge deaf input { type filter hook input priority 0; policy drop; }'
  expect_failure 'it has reverted the change' mainstay lan connect --range 10.0.0.60-10.0.0.99 --yes
  nft delete table bridge deaf
  [ ! -e /sys/class/net/br-lan ]
  ip route show default | grep bond0
  [ "$(ip -brief link show up master bond0 | wc -l)" = 2 ]
  await_ping 10.0.0.1 10.0.30.1
}

connect() {
  tar -C /payload/package --exclude=./DEBIAN -c . | tar -C / --keep-directory-symlink -x
  DPKG_MAINTSCRIPT_PACKAGE=mainstay sh /payload/package/DEBIAN/postinst configure
  mainstay host setup --allow-network-changes --address 10.0.0.1
  expect_failure 'itself receives VLAN 30' mainstay lan connect --vlan 30 --subnet 10.0.30.0/24 --range 10.0.30.60-10.0.30.99 --yes
  check_revert
  mainstay lan connect --vlan 20 --subnet 10.0.20.0/24 --gateway 10.0.20.9 --range 10.0.20.60-10.0.20.99 --yes
  mainstay lan connect --range 10.0.0.60-10.0.0.99 --yes
  create_server vlan-20 10.0.20.60
  create_server lan 10.0.0.60
}

check() {
  create_site
  await_ping 10.0.0.1 10.0.30.1
  [ -e $connected ] || connect
  assert_bridged
  await_ping 10.0.0.1 10.0.30.1 10.0.20.60 10.0.0.60
  ip link set "$(cat /sys/class/net/bond0/bonding/active_slave)" down
  await_ping 10.0.0.1 10.0.30.1 10.0.20.60 10.0.0.60
  mainstay status --wait --check > /dev/null
  if [ ! -e $connected ]; then
    touch $connected
    systemctl reboot
    sleep infinity
  fi
}

show_state() {
  ip -brief address
  journalctl --no-pager --lines 60 --unit 'mainstay-*' --unit networking --unit systemd-networkd
  # A guest of an emulated host may simply still be booting.
  find /var/lib/mainstay* -name console.log -exec tail --verbose --lines 15 {} +
  mainstay status
}

[ "$1" = prepare ] || trap '[ $? = 0 ] || show_state' EXIT
"$1"
