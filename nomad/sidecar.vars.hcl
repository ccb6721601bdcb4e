# These are the variables of nomad/sidecar.nomad.hcl, with their defaults. Nomad does not keep them from one run to the next, so keep your own
# copy of this file, change it there, and use it each time:
#
#   nomad job run -var-file=sidecar.vars.hcl sidecar.nomad.hcl
#
# For a new cluster, use `hypercore install` instead. docs/how-to/run-the-job-file.md has the commands for this job.
#
# Each client needs UDP port 8862 open, 192 MB of memory (384 MB on a placer), and about 140 MB of disk for each allocation.
# If Nomad's data_dir is on a file system of its own, each task also gets a copy of the chroot. A client on which the memory
# or a port is not free gets no sidecar.
#
# The manual's commands under "With ACLs" need management tokens, and the files ca.pem, client.pem and client-key.pem with
# which a client calls Consul. Change them as follows:
#
#   - If Nomad has no ACLs, skip `nomad acl` and `volume create`, and do not set create_volumes. Anyone who reaches Nomad's
#     API can then read the Consul token.
#   - If Consul has no ACLs, skip the `consul acl` commands, and store only the certificates with `nomad var put`.
#   - If Consul has no TLS, leave out the three files and consul_http_addr.
#   - If Consul has auto_encrypt, first complete ca.pem (docs/how-to/secure-consul.md).
#   - If Consul's datacenter is not dc1, put its name after --datacenter.
#   - If state is not "dynamic", skip `volume create`.
#   - With arm64_tarball_url, attach the policies of the group volumes to volumes-arm64 too. The variable of the placers
#     on arm64 is nomad/jobs/hypercore-ibrl/placer-arm64.
#
# With state = "host", each node can have its own Consul token, and its sidecar returns by itself after a drain or a reboot.
# If Nomad has ACLs, the job still needs the manual's policy ibrl-sidecar. Do this on each host:
#
#   1. Create the state directory, and put the node's token into it. If Consul uses HTTPS, add the three PEM files.
#        sudo install -d -m 0700 -o nobody /var/lib/hypercore-ibrl
#        sudo install -m 0400 -o nobody consul-token /var/lib/hypercore-ibrl/
#   2. If you ran a sidecar manually, stop it, and run `sudo ./hypercore identity adopt`. The other nodes expect its key.
#   3. Add this line to Nomad's client block, and restart Nomad. The node keeps this volume if you change to "dynamic".
#        host_volume "hypercore-ibrl-state" { path = "/var/lib/hypercore-ibrl" }
#
# To run the installed npm package instead of a tarball, do this on each host:
#
#   1. Install the package and create its user (docs/how-to/install.md, "With npm and systemd"), but not its service.
#      The package and Node.js must be in the client's chroot_env.
#   2. Run `sudo hypercore identity adopt --create`.
#   3. Put the token and certificates into /etc/hypercore-ibrl, and make that the read-only host volume hypercore-ibrl-config.
#
# To switch to the tarball later, copy those files to /var/lib/hypercore-ibrl with `cp -p`, and set user = "hypercore-ibrl".

# Set the URL and checksum (from SHA256SUMS) of the x64 tarball and of the arm64 tarball. Hosts whose tarball is missing get
# no sidecar. Without any tarball, the job runs the package that is installed on each host.
tarball_url          = ""
tarball_sha256       = ""
arm64_tarball_url    = ""
arm64_tarball_sha256 = ""

# Each host's key is in a static host volume ("host"), in a dynamic host volume ("dynamic", from Nomad 1.10), or for a trial
# on the allocation's disk ("sticky"). A change to or from "sticky" loses the keys. So does the garbage collection after a drain or
# a stop, and anyone who may run `nomad alloc fs` can read a "sticky" key. A job that mounts a volume can read the key in it.
# With "dynamic", Nomad reports "missing compatible host volumes" until they exist, and Nomad 1.10 then exits with code 2.
state = "host"

# With "dynamic", one task in the cluster creates the missing volumes, and needs 128 MB of memory. Set this to false if Nomad
# has ACLs and is older than 2.0.2, and run `hypercore volume create` yourself.
create_volumes = true

# That task also gives a rebooted client its sidecar back. If create_volumes is false, set this to true to keep that part.
restore_sidecars = false

# Give settings by their environment variables (docs/reference/settings.md), such as { IBRL_BEACON_PRICE = "0.02" }.
# Tokens and the webhook's URL belong in the Nomad variable nomad/jobs/hypercore-ibrl.
settings = {}

# List the node IDs of two or three Nomad clients whose sidecars place workloads, and give them further settings, such as
# { IBRL_NOMAD_POLICIES = "cost-optimized" }. Their tokens belong in the Nomad variable nomad/jobs/hypercore-ibrl/placer.
# Placers need the state "host" or "dynamic". With Nomad 1.6 and no ACLs, they also need nomad_addr, such as http://127.0.0.1:4646.
placers         = []
placer_settings = {}

# List the node IDs of the Nomad clients that get no sidecar.
excluded_nodes = []

# Set the Nomad datacenters and namespace to run in.
datacenters = ["*"]
namespace   = "default"

# Set the node pool to run in. With Nomad 2.0.1, name one pool: see docs/reference/compatibility.md.
node_pool = "all"

# If a port or memory is not free, a system job evicts jobs whose priority is at least 10 lower. With 10, it evicts none.
priority = 10

# Without a tarball, set the paths of Node.js 20.19 or newer and of the package's bin/run.js, as the task sees them.
node_program = "/usr/bin/node"
hypercore    = "/usr/lib/node_modules/hypercore-ibrl/bin/run.js"

# This user owns the state directory, and must not be root. "" means the user nobody with a tarball, otherwise hypercore-ibrl.
# Every other program of this user can read the node's key.
user = ""

# Set the ID of that user. It owns the dynamic volumes, and the files from the Nomad variable.
user_id = 65534

# The host's files, which the next variables name, are in /var/lib/hypercore-ibrl with a tarball, otherwise in /etc/hypercore-ibrl.
# A Consul token and certificates in the Nomad variable override them.

# Set the address of the local Consul agent. With https://, add the CA to the host's files as ca.pem.
consul_http_addr = "http://127.0.0.1:8500"

# This file has the host's Consul token. Use "" if Consul has no ACLs.
consul_token_file = "consul-token"

# Set this to true if Consul asks for a client certificate. The sidecar then uses client.pem and client-key.pem.
consul_client_certificate = false

# Set the address of the local Nomad client. "" means the task's own socket, whose path can have at most 107 bytes.
nomad_addr = ""

# gRPC and HTTP listen on this address. To serve other hosts, use https_address.
bind_address = "127.0.0.1"
grpc_port    = 8000
http_port    = 8001

# Serve the web UI and the metrics with mTLS on this address, such as "0.0.0.0" (docs/how-to/monitor.md). Nomad's checks then
# use health_port on loopback.
https_address = ""
health_port   = 8002

# Probes use this UDP port. If you change it, also set IBRL_PROBE_BIND_ADDR.
probe_port = 8862

# This optional file has more settings (docs/reference/settings.md).
settings_file = ""

# Set this to true to count the traffic of Nomad jobs (docs/how-to/report-traffic.md). Each Nomad client must allow CAP_NET_ADMIN.
count_traffic = false

# Set this to "off" for a trial: the sidecars then add nothing to Consul's gossip (docs/explain/load-on-consul.md).
# "" means the sidecar's own setting, which is "on" by default.
beacon_events = ""

# Nomad waits this time between the updates of two hosts. Make it longer than a sidecar takes to start.
stagger = "30s"

# This can be any text. A new text restarts the sidecars, one host after the other. Change it after each update of the package,
# or add -var release=TEXT to the command.
release = "1"
