package rollout

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

const adminTimeout = 5 * time.Second

// errNotFound is status 404, which a controller returns if it has no shards, has not done a resharding, or does not know the path.
var errNotFound = errors.New("not found")

// admin is a client of the admin API of one pod.
type admin struct {
	pod *corev1.Pod
	ca  []byte // nil without TLS
}

// get decodes the response for path into v.
func (a admin) get(ctx context.Context, path string, v any) error {
	return a.call(ctx, http.MethodGet, path, "", nil, v)
}

func (a admin) call(ctx context.Context, method, path, token string, form url.Values, v any) error {
	// No connection is kept: the next pod may get this address.
	scheme, transport := "http://", &http.Transport{DisableKeepAlives: true}
	if a.ca != nil {
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM(a.ca)
		scheme, transport.TLSClientConfig = "https://", &tls.Config{RootCAs: roots, ServerName: a.name()}
	}
	ctx, cancel := context.WithTimeout(ctx, adminTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, method, scheme+a.target(path), strings.NewReader(form.Encode()))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
		return json.NewDecoder(resp.Body).Decode(v)
	case http.StatusNotFound:
		return errNotFound
	}
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<10)) // on an error, the status code is enough
	return fmt.Errorf("%s (%d)", strings.TrimSpace(string(text)), resp.StatusCode)
}

// target returns the address and the path of a request, which may have a query. Any other controller rejects it.
func (a admin) target(path string) string {
	separator := "?"
	if strings.Contains(path, "?") {
		separator = "&"
	}
	return net.JoinHostPort(a.pod.Status.PodIP, "9090") + path + separator + "controller=" + a.name()
}

// name returns the name that the chart gives the controller.
func (a admin) name() string {
	if a.ca != nil {
		return a.pod.Name + "." + a.pod.Spec.Subdomain
	}
	return a.pod.Name
}

// post sends a request with the token of that pod, and decodes the response into v.
func (c Cluster) post(ctx context.Context, to admin, path string, form url.Values, v any) error {
	token, err := c.secret(ctx, &to.pod.Spec, "token", "token")
	if err != nil {
		return err
	}
	return to.call(ctx, http.MethodPost, path, strings.TrimSpace(string(token)), form, v)
}

// secret returns a file of the Secret in a pod's volume; nil if it has no such volume.
func (c Cluster) secret(ctx context.Context, pod *corev1.PodSpec, volume, file string) ([]byte, error) {
	for _, v := range pod.Volumes {
		if v.Name != volume || v.Secret == nil {
			continue
		}
		var s corev1.Secret
		if err := c.Client.Get(ctx, client.ObjectKey{Namespace: c.Namespace, Name: v.Secret.SecretName}, &s); err != nil {
			return nil, err
		}
		if len(s.Data[file]) == 0 {
			return nil, fmt.Errorf("the Secret %s has no %s", s.Name, file)
		}
		return s.Data[file], nil
	}
	return nil, nil
}
