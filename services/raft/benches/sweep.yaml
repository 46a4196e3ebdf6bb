# The jobs of `scripts/bench ensemble`, whose source describes the format.
up: raft --nodes 1
size: 1000
unit: keys
baseline: etcd
server: >-
  exec etcd --listen-client-urls "http://$BASELINE" --advertise-client-urls "http://$BASELINE"
  --listen-peer-urls "http://$SPARE"
functions: |
  ours=$ENSEMBLE_RAFT_1_ADDRESS
  etcd_() { ETCDCTL_ENDPOINTS=$BASELINE etcdctl "$@"; }
  range() { post "$1/v3/kv/range" "{\"key\":\"AA==\",\"range_end\":\"AA==\"$2}"; }
  past() {
    post "$1/v3/kv/range?[1-100]" '{"key":"AA==","range_end":"AA==","revision":2,"limit":10}'
  }
  fill() {
    python3 - "$1" "$N" <<'END'
  import base64, http.client, json, sys
  store = http.client.HTTPConnection(sys.argv[1])
  put = lambda n: {"key": base64.b64encode(b"k/%07d" % n).decode(), "value": "dnZ2" * 21}
  for first in range(0, int(sys.argv[2]), 125):
      puts = [{"request_put": put(n)} for n in range(first, first + 125)]
      store.request("POST", "/v3/kv/txn", json.dumps({"success": puts}))
      assert b"succeeded" in store.getresponse().read()
  END
  }
  renew() {
    python3 - "$1" "$((N / 10))" <<'END'
  import http.client, sys
  store = http.client.HTTPConnection(sys.argv[1])
  calls = [("grant", '{"ID": 1, "TTL": 600}')] + [("keepalive", '{"ID": 1}')] * int(sys.argv[2])
  for name, body in calls:
      store.request("POST", f"/v3/lease/{name}", body)
      assert b'"TTL"' in store.getresponse().read()
  END
  }
jobs:
  - transactions over REST: fill $ours
    baseline: fill $BASELINE
  - get: ensemble raft get k/0000001
    baseline: etcd_ get k/0000001
  - put: ensemble raft put one 1
    baseline: etcd_ put one 1
  - list: ensemble raft list
    baseline: etcd_ get --prefix ''
  - list as JSON: ensemble raft list --json
    baseline: etcd_ get --prefix '' -w json
  - list ten: ensemble raft list --limit 10
    baseline: etcd_ get --prefix '' --limit 10
  - list over gRPC: etcdctl get --prefix ''
    baseline: etcd_ get --prefix ''
  - list over REST: range $ours
    baseline: range $BASELINE
  - count over REST: range $ours ',"count_only":true'
    baseline: range $BASELINE ',"count_only":true'
  - ten keys at an old revision, 100 times: past $ours
    baseline: past $BASELINE
  - list in the page: page raft list
  - watch the history: ensemble raft watch --after 1 --count $N
  - puts in the shell: each $((N / 100)) 'put s& v' | ensemble raft shell
  - lock: ensemble raft lock name -- true
    baseline: etcd_ lock name true
  - grant a lease: ensemble raft lease grant 60
    baseline: etcd_ lease grant 60
  - durable lease renewals (one per ten keys): renew $ours
    baseline: renew $BASELINE
  - status: ensemble raft status
    baseline: etcd_ endpoint status
  - back up: ensemble raft backup ours.db
    baseline: etcd_ snapshot save theirs.db
  - delete a prefix: ensemble raft delete --prefix k/
    baseline: etcd_ del --prefix k/
  - restore: ensemble raft restore --replace ours.db
  - restart: ensemble restart raft && ensemble raft get one
  - grow to three nodes: ensemble scale raft 3
