package controller

import (
	"context"
	"os"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/controller/env"
	"github.com/attunekv/attune/internal/access/tlsfiles"
	"github.com/attunekv/attune/test/simnet"
)

const oldGossipKey, newGossipKey = "MDEyMzQ1Njc4OWFiY2RlZg==", "ZmVkY2JhOTg3NjU0MzIxMA=="

// getsItems starts a controller n2 that tries to join n1, and reports whether it receives an item from there.
func getsItems(t *testing.T, n1 *Node, change func(cfg *Config)) bool {
	dial(t, n1).set("k", []byte("v"))
	cfg := clusterConfig(t, consistency.Eventual)
	cfg.Name, cfg.Join = "n2", []string{n1.env.Config.Gossip}
	change(&cfg)
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	n2, err := Open(ctx, cfg)
	if err != nil {
		if ctx.Err() == nil {
			t.Fatal(err)
		}
		return false
	}
	defer closeAll(n2)
	time.Sleep(5 * time.Second)
	return dial(t, n2).get("k") != nil
}

// peer writes the files of a controller that trusts only this CA.
func (p *pki) peer(name string) tlsfiles.Names {
	cert, key, err := p.ca.Issue(name, []string{name}, time.Time{}, time.Now().Add(time.Hour))
	if err != nil {
		p.t.Fatal(err)
	}
	return tlsfiles.Names{Cert: p.write(name+".crt", cert), Key: p.write(name+".key", key), CA: p.names.CA}
}

func TestOnlyTheCAOfPeersAdmitsControllers(t *testing.T) {
	for issuer, want := range map[string]bool{"peer-tls-ca": true, "tls-ca": false, "none": false} {
		simnet.Run(t, issuer, func(t *testing.T) {
			issuers := map[string]*pki{"peer-tls-ca": newPKI(t), "tls-ca": newPKI(t)}
			cfg := clusterConfig(t, consistency.Eventual)
			cfg.Name, cfg.TLS = "n1", issuers["tls-ca"].peer("n1")
			cfg.PeerTLS = config.PortTLS{Mode: config.TLSRequire, Files: issuers["peer-tls-ca"].peer("n1")}
			got := getsItems(t, start(t, cfg), func(cfg *Config) {
				if p := issuers[issuer]; p != nil {
					cfg.TLS, cfg.PeerTLS.Mode = p.peer("n2"), config.TLSRequire
				}
			})
			if got != want {
				t.Errorf("the newcomer gets items: %v, want %v", got, want)
			}
		})
	}
}

func TestOnlyTheCurrentGossipKeyAdmitsControllers(t *testing.T) {
	for name, key := range map[string]string{"new": newGossipKey, "old": oldGossipKey, "plain": "plain\n" + newGossipKey} {
		simnet.Run(t, name, func(t *testing.T) {
			cfg := clusterConfig(t, consistency.Eventual)
			cfg.Name, cfg.GossipKeyFile = "n1", authFile(t, oldGossipKey)
			n := start(t, cfg)
			if err := os.WriteFile(cfg.GossipKeyFile, []byte(newGossipKey+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
			time.Sleep(3 * time.Second)
			got := getsItems(t, n, func(cfg *Config) { cfg.GossipKeyFile = authFile(t, key) })
			if want := key == newGossipKey; got != want {
				t.Errorf("the newcomer gets items: %v, want %v", got, want)
			}
		})
	}
}

// The watcher of the file begins only when gossip is running.
func TestGossipOpensWithItsKey(t *testing.T) {
	cfg := testConfig(t)
	cfg.GossipKeyFile = authFile(t, oldGossipKey)
	var o cluster.Options
	err := env.NewCertificates(&cfg, zap.NewNop()).SecureCluster(&o)
	if err != nil || len(o.GossipKeys.Keys) != 1 {
		t.Errorf("gossip opens with %d keys: %v", len(o.GossipKeys.Keys), err)
	}
}
