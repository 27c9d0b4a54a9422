package rollout

import (
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"net/url"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// proxyFileKey is the key of an application's Secret that holds the settings of its proxies.
const proxyFileKey = "proxy.ini"

const proxyFile = `# The settings of attune proxy for the application %s. Keep them secret.
# To void its older files, add this line to the users of the usersSecret: %s
controllers = %s
user = %s
password = %s
%s`

// login is the response to POST /apps.
type login struct {
	User        string `json:"user"`
	Password    string `json:"password"`
	RevokeOlder string `json:"revoke_older"`
}

// ApplicationSecret returns the name of the Secret that the chart creates for an application.
func (c Cluster) ApplicationSecret(application string) string { return c.Name + "-app-" + application }

// IssueLogins writes a new login into the Secret of each application that has none yet. The chart must have created the Secrets,
// and all pods of s must be ready. It never replaces a login, as running pods use it. It tries all applications, and returns the first error.
func (c Cluster) IssueLogins(ctx context.Context, s *State, applications []string) error {
	var first error
	for _, name := range applications {
		if err := c.fillSecret(ctx, s, name); err != nil && first == nil {
			first = fmt.Errorf("the Secret %s has no login yet: %w", c.ApplicationSecret(name), err)
		}
	}
	return first
}

func (c Cluster) fillSecret(ctx context.Context, s *State, application string) error {
	var secret corev1.Secret
	if err := c.Client.Get(ctx, client.ObjectKey{Namespace: c.Namespace, Name: c.ApplicationSecret(application)}, &secret); err != nil {
		return err
	}
	if len(secret.Data[proxyFileKey]) > 0 {
		return nil
	}
	issued, err := c.issue(ctx, s, application)
	if err != nil {
		return err
	}
	// Not the addresses of the pods, which attune app add lists: those change with each rollout.
	controllers, ca := c.Name+"-peers:11211", s.Pods[0].admin.ca
	if ca != nil {
		controllers = "tls:" + controllers
	}
	secret.StringData = map[string]string{
		proxyFileKey: fmt.Sprintf(proxyFile, application, issued.RevokeOlder, controllers, issued.User, issued.Password, certificatesIn(ca)),
	}
	return c.Client.Update(ctx, &secret)
}

// issue returns a login for an application. One controller could issue it, but it asks all: Kubernetes brings a new key to
// the pods at different times, and a controller of an earlier release would not confine the application to its keys.
func (c Cluster) issue(ctx context.Context, s *State, application string) (issued login, err error) {
	for _, p := range s.Pods {
		err := c.post(ctx, p.admin, "/apps", url.Values{"name": {application}}, &issued)
		if errors.Is(err, errNotFound) {
			return login{}, fmt.Errorf("%s runs a release without logins for applications: raise version first", p.Name)
		} else if err != nil {
			return login{}, fmt.Errorf("%s: %w", p.Name, err)
		}
	}
	return issued, nil
}

// certificatesIn returns the certificates of a PEM file, without the private key that it may have.
func certificatesIn(file []byte) (all []byte) {
	for block, rest := pem.Decode(file); block != nil; block, rest = pem.Decode(rest) {
		if block.Type == "CERTIFICATE" {
			all = append(all, pem.EncodeToMemory(block)...)
		}
	}
	return all
}
