#!/bin/sh
# Kubernetes 1.34.3: with podManagementPolicy Parallel, the rolling update of a StatefulSet deletes a ready pod while a pod with a lower ordinal is not ready,
# even with a disruption budget that allows no disruption. Two of three pods are then down, which costs a replicated service its majority. With OrderedReady the
# update waits. The policy is documented as affecting only scaling. synod's chart therefore checks the cluster in a pre-upgrade hook.
#
# Output seen on 2026-12-26 (pod 0 is not ready when the template changes):
#   OrderedReady: pod 2 was kept
#   Parallel: pod 2 was deleted
#
# Needs micromamba, openssl and unshare; runs in its own namespaces and changes nothing outside a temporary folder. No kubelet runs: the script sets the pods' status.
set -eu
here=$(mktemp -d)
trap 'rm -rf "$here"' EXIT
cd "$here"
micromamba create -y -q -p "$here/env" -c conda-forge kubernetes-server=1.34.3 kubernetes-client=1.34.3 etcd=3.4.16 >/dev/null
export PATH="$here/env/bin:$PATH" KUBECONFIG="$here/config" HOME="$here"
openssl genrsa -out key 2048 2>/dev/null
echo 'token,admin,admin,system:masters' >tokens
cat >config <<'END'
{"apiVersion": "v1", "kind": "Config", "current-context": "c", "users": [{"name": "u", "user": {"token": "token"}}],
 "clusters": [{"name": "c", "cluster": {"server": "https://127.0.0.1:6443", "insecure-skip-tls-verify": true}}],
 "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}]}
END

cat >inside <<'END'
retry() { for _ in $(seq 200); do "$@" >/dev/null 2>&1 && return; sleep 1; done; return 1; }
ready() { retry kubectl patch pod "$1" --subresource=status -p '{"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "'"$2"'"}]}}'; }
ip link set lo up
etcd >log 2>&1 &
kube-apiserver --etcd-servers=http://127.0.0.1:2379 --cert-dir=certs --token-auth-file=tokens --advertise-address=192.0.2.1 --service-account-issuer=i \
    --service-account-key-file=key --service-account-signing-key-file=key --disable-admission-plugins=ServiceAccount >log 2>&1 &
retry kubectl get --raw /readyz
kube-controller-manager --kubeconfig=config --leader-elect=false --secure-port=0 --controllers=statefulset,disruption >log 2>&1 &
for policy in OrderedReady Parallel; do
    s=$(echo $policy | tr A-Z a-z)
    echo '{"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "'$s'"}, "spec": {"replicas": 3, "podManagementPolicy": "'$policy'",
        "selector": {"matchLabels": {"app": "'$s'"}},
        "template": {"metadata": {"labels": {"app": "'$s'"}}, "spec": {"containers": [{"name": "c", "image": "old"}]}}}}' | kubectl create -f - >/dev/null
    kubectl create pdb $s --selector=app=$s --max-unavailable=1 >/dev/null
    for i in 0 1 2; do ready $s-$i True; done
    ready $s-0 False
    before=$(kubectl get pod $s-2 -o 'jsonpath={.metadata.uid}')
    kubectl set image statefulset/$s c=new >/dev/null
    retry kubectl wait statefulset/$s '--for=jsonpath={.status.observedGeneration}=2'
    after=$(kubectl get pod $s-2 --ignore-not-found -o 'jsonpath={.metadata.uid}')
    if [ "$before" = "$after" ]; then echo "$policy: pod 2 was kept"; else echo "$policy: pod 2 was deleted"; fi
done
END
unshare --user --map-root-user --net --pid --fork --mount-proc sh -eu inside | tee said
grep -qx 'OrderedReady: pod 2 was kept' said
grep -qx 'Parallel: pod 2 was deleted' said
