package rollout

import (
	"encoding/pem"
	"testing"
)

// An application that got the key of the CA could make a certificate for a controller.
func TestApplicationsGetOnlyTheCertificatesOfTheCA(t *testing.T) {
	block := func(kind, content string) string {
		return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: []byte(content)}))
	}
	old, renewed := block("CERTIFICATE", "old"), block("CERTIFICATE", "new")
	file := old + block("PRIVATE KEY", "secret") + "user = ops\n" + renewed
	if got := string(certificatesIn([]byte(file))); got != old+renewed {
		t.Errorf("the application gets\n%s", got)
	}
}
