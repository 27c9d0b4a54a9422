package admin

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http"

	"go.uber.org/zap"
)

// connKey is the key of a request's connection in its context.
type connKey struct{}

func withConn(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, c)
}

// caller identifies the client of a request for the log: the name in its certificate, or how else
// it was authorized. [http.Request.TLS] is not set where a port accepts TLS and plain text.
func caller(r *http.Request) string {
	var certificates []*x509.Certificate
	if c, ok := r.Context().Value(connKey{}).(interface{ ConnectionState() tls.ConnectionState }); ok {
		certificates = c.ConnectionState().PeerCertificates
	}
	switch {
	case len(certificates) > 0:
		return "certificate of " + certificates[0].Subject.CommonName
	case r.Header.Get("Authorization") != "":
		return "token"
	}
	return "anonymous"
}

// audited passes requests to next and logs each with its outcome.
func (a *Server) audited(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		outcome := &statusWriter{ResponseWriter: w, status: http.StatusOK}
		next.ServeHTTP(outcome, r)
		a.o.Log.Info("admin request", zap.String("what", r.Method+" "+r.URL.Path), zap.String("form", r.PostForm.Encode()),
			zap.String("who", caller(r)), zap.String("from", r.RemoteAddr), zap.Int("status", outcome.status))
	})
}

// statusWriter records the status of a response.
type statusWriter struct {
	http.ResponseWriter
	status int
}

func (w *statusWriter) WriteHeader(status int) {
	w.status = status
	w.ResponseWriter.WriteHeader(status)
}

// Unwrap is for http.ResponseController.
func (w *statusWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
