package config

import (
	"fmt"
	"strings"

	"github.com/attunekv/attune/internal/files/userinput"
)

// ReadToken reads an admin token: one word of ASCII.
func ReadToken(file string) (string, error) {
	token, err := userinput.Word(file)
	if err != nil {
		return "", err
	}
	if token == "" || strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return "", fmt.Errorf("%s must hold one word of ASCII, such as openssl rand -hex 32 makes", file)
	}
	return token, nil
}
