package cluster

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/attunekv/attune/internal/access/tlsfiles"
	"github.com/attunekv/attune/internal/transport/address"
)

// tlsError explains to an operator why TLS with a peer failed.
type tlsError struct{ reason string }

func (d *tlsError) Error() string { return d.reason }

// acceptTLS does the TLS handshake of a peer whose first byte was read.
func (s *identity) acceptTLS(ctx context.Context, conn *socket) error {
	if s.o.TLS.Files == nil {
		return &tlsError{"it uses TLS, and this controller does not: set peer-tls"}
	}
	server := tls.Server(tlsfiles.Again(conn.Conn, tlsfiles.Handshake), s.o.TLS.Files.Server(&tls.Config{
		ClientAuth: tls.RequireAndVerifyClientCert,
		// Session tickets would be unread data when the dialing side closes the connection:
		// the kernel then resets it, and the frames sent last are lost.
		SessionTicketsDisabled:      true,
		DynamicRecordSizingDisabled: true, // dynamic sizing is an optimization for browsers
	}))
	if err := server.HandshakeContext(ctx); errors.Is(err, os.ErrDeadlineExceeded) {
		return &tlsError{fmt.Sprintf("its TLS handshake took longer than %v", handshakeTimeout)}
	} else if err != nil {
		return explainTLS(err)
	}
	conn.tls = server
	return nil
}

// startTLS starts TLS on a connection that this controller dialed.
func (s *identity) startTLS(ctx context.Context, conn *socket) error {
	config := s.o.TLS.Files.ClientOfAny() // verifyCert checks the name, once WELCOME has arrived
	config.ClientSessionCache = nil
	config.DynamicRecordSizingDisabled = true
	client := tls.Client(conn.Conn, config)
	if err := client.HandshakeContext(ctx); err != nil {
		return explainTLS(err)
	}
	conn.tls = client
	return nil
}

// verifyCert checks that the peer's certificate is for a controller with that name, or for one
// at addr. A certificate for clients only is rejected: the same CA may issue those to other
// programs.
func verifyCert(conn *tls.Conn, name, addr string) error {
	cert := conn.ConnectionState().PeerCertificates[0]
	if use := cert.ExtKeyUsage; len(use) > 0 && !slices.Contains(use, x509.ExtKeyUsageServerAuth) && !slices.Contains(use, x509.ExtKeyUsageAny) {
		return &tlsError{fmt.Sprintf("the certificate of %s is for clients only, not for controllers", printable([]byte(name)))}
	}
	hosts := []string{name}
	if host := address.Of(addr).Host(); host != "" && !host.IsLoopback() { // every machine has that name
		hosts = append(hosts, string(host))
	}
	if err := tlsfiles.For(cert, hosts...); err != nil {
		return &tlsError{fmt.Sprintf("the certificate of %s must name it, or the host of its peer address: %s", printable([]byte(name)), printable([]byte(err.Error())))}
	}
	return nil
}

// explainTLS turns err into a tlsError if TLS is the reason.
func explainTLS(err error) error {
	var (
		record tls.RecordHeaderError
		alert  tls.AlertError
		wrong  *tls.CertificateVerificationError
		op     *net.OpError
	)
	text := strings.TrimPrefix(err.Error(), "tls: ")
	switch {
	case errors.As(err, &record):
		return &tlsError{"it does not use TLS"}
	case errors.As(err, &wrong):
		return &tlsError{"its certificate is rejected: " + strings.TrimPrefix(text, "failed to verify certificate: ")}
	case errors.As(err, &op) && op.Op == "remote error", errors.As(err, &alert):
		return &tlsError{"it rejects the certificate of this controller, or its TLS: " + strings.TrimPrefix(text, "remote error: tls: ")}
	case strings.HasPrefix(err.Error(), "tls: ") || strings.HasPrefix(err.Error(), "x509: "):
		return &tlsError{"TLS handshake failed: " + text}
	}
	return err
}

// rejectPlain sends a peer without TLS the reason why it is rejected. Its data is read and
// discarded, as the kernel would otherwise reset the connection and discard the response.
func rejectPlain(conn *socket) error {
	const why = "this controller requires TLS at its peer port: set peer-tls"
	conn.Write(appendFrame(nil, kindRefused, nil, []byte(why)))
	if tcp := tcpOf(conn); tcp != nil {
		tcp.CloseWrite()
	}
	conn.SetReadDeadline(time.Now().Add(handshakeTimeout))
	io.Copy(io.Discard, io.LimitReader(conn, maxHandshake))
	return &tlsError{"it does not use TLS, which peer-tls requires"}
}
