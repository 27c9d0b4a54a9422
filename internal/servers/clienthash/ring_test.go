package clienthash

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"strings"
	"testing"
)

var (
	ringServers = "10.0.0.1:11211,10.0.0.2:11212,cache3.example:11211,10.0.0.4:11299"
	// chosen is the server that libmemcached 1.1.4 chooses for each of ringKeys.
	chosen = map[string]string{
		"ketama:crc":          "22222323102222222221002222002222221122223320102321233122",
		"ketama:default":      "20203020201030202111031132210311103300300122012123032132",
		"ketama:fnv1_32":      "22222222220000000000000000000000000000000130221112222221",
		"ketama:fnv1_64":      "11111111113333333333333333333333333333331121222222222211",
		"ketama:fnv1a_32":     "22222222001121222211111113111133111111113131030322311103",
		"ketama:fnv1a_64":     "33333333331111111111111111111111111111113003333333331111",
		"ketama:md5":          "12222002311312030220131111201020320332233210210132110122",
		"ketama_weighted:md5": "11332231111322333330110003123023120021203013223100020031",
		"modula:crc":          "03211230300321123030123003212121033012123303313120200213",
		"modula:default":      "10132013223303133021310002332330331220332111023032202010",
		"modula:fnv1_32":      "01230123013210321032230123012310321032102301230123012332",
		"modula:fnv1_64":      "01230123013210321032230123012310321032102301230123012332",
		"modula:fnv1a_32":     "21032103213012301230032103210312301230120321032103210330",
		"modula:fnv1a_64":     "21032103213012301230032103210312301230120321032103210330",
		"modula:md5":          "32230220210032112310111200202020213123110030132320301221",
	}
)

func ringKeys() (keys []string) {
	for i := range 40 {
		keys = append(keys, fmt.Sprint("key:", i))
	}
	keys = append(keys, "a", "foo", "user/äöü", strings.Repeat("x", 200))
	for i := range 12 {
		keys = append(keys, fmt.Sprintf("é%dü", i))
	}
	return keys
}

// picks returns the servers that a ring picks for keys, a digit for each.
func picks(t *testing.T, hash, prefix string, keys []string) string {
	t.Helper()
	r := mustParse(t, Scheme+ringServers+"?hash="+hash+"&prefix="+prefix)
	var out strings.Builder
	for _, key := range keys {
		fmt.Fprint(&out, r.Pick([]byte(key)))
	}
	return out.String()
}

func TestRingIsThatOfLibmemcached(t *testing.T) {
	for hash, want := range chosen {
		if got := picks(t, hash, "", ringKeys()); got != want {
			t.Errorf("%s:\n got %s\nwant %s", hash, got, want)
		}
	}
	for short, long := range map[string]string{"modula": "modula:default", "ketama": "ketama:default", "ketama_weighted": "ketama_weighted:md5"} {
		if picks(t, short, "", ringKeys()) != chosen[long] {
			t.Errorf("%s is not %s", short, long)
		}
	}
}

// TestRingIsThatOfPHP compares with php-memcached, with the options that its users set.
func TestRingIsThatOfPHP(t *testing.T) {
	if err := exec.Command("php", "-r", "new Memcached();").Run(); err != nil {
		t.Skip("install php-cli and php-memcached")
	}
	const script = `
$keys = json_decode($argv[1]);
$make = function($options, $prefix) use ($keys) {
	$m = new Memcached();
	foreach ($options as $name => $value) $m->setOption(constant("Memcached::$name"), $value);
	if ($prefix) $m->setOption(Memcached::OPT_PREFIX_KEY, $prefix);
	$m->addServers([["10.0.0.1", 11211], ["10.0.0.2", 11212], ["cache3.example", 11211], ["10.0.0.4", 11299]]);
	$out = "";
	foreach ($keys as $key) $out .= ["10.0.0.1" => 0, "10.0.0.2" => 1, "cache3.example" => 2, "10.0.0.4" => 3][$m->getServerByKey($key)["host"]];
	return $out;
};
echo json_encode([
	"modula" => $make([], ""),
	"modula:md5" => $make(["OPT_HASH" => Memcached::HASH_MD5], ""),
	"ketama" => $make(["OPT_DISTRIBUTION" => Memcached::DISTRIBUTION_CONSISTENT], ""),
	"ketama_weighted" => $make(["OPT_LIBKETAMA_COMPATIBLE" => true], ""),
	"prefix" => $make([], "app:"),
]);`
	keys, _ := json.Marshal(ringKeys())
	out, err := exec.Command("php", "-r", script, "--", string(keys)).Output()
	if err != nil {
		t.Fatal(err, string(out))
	}
	var want map[string]string
	if err := json.Unmarshal(out, &want); err != nil {
		t.Fatal(err, string(out))
	}
	for hash, want := range want {
		keys, prefix := ringKeys(), ""
		if hash == "prefix" { // which is sent to the servers, but not hashed
			hash, prefix = "modula", "app:"
			for i := range keys {
				keys[i] = prefix + keys[i]
			}
		}
		if got := picks(t, hash, prefix, keys); got != want {
			t.Errorf("%s, prefix %q:\n got %s\nwant %s", hash, prefix, got, want)
		}
	}
}
