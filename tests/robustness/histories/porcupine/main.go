// Judges a history in Jepsen's form (see ../edn.py): is each register linearizable?
//
//	go run . history.edn
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"strings"

	"github.com/anishathalye/porcupine"
)

const text = `"(?:[^"\\]|\\.)*"`

var line = regexp.MustCompile(
	`^\{:index \d+, :time \d+, :process (\d+), :type :(\w+), :f :(\w+), :value \[(` + text + `) (.*)\]\}$`)
var texts = regexp.MustCompile(text)

// asked is what a client wants: to read, to write the last value, or to do that if the first one is there.
type asked struct {
	f      string
	values []string
}

// told is what it was told: what a read saw, if anything is known at all.
type told struct {
	known  bool
	values []string
}

var register = porcupine.Model{
	Init: func() interface{} { return "" },
	Step: func(state, input, output interface{}) (bool, interface{}) {
		request, reply := input.(asked), output.(told)
		switch request.f {
		case "read":
			return !reply.known || reply.values[0] == state, state
		case "write":
			return true, request.values[0]
		}
		if request.values[0] == state {
			return true, request.values[1]
		}
		return !reply.known, state // if nobody knows, it may have found another value
	},
}

func main() {
	file, err := os.Open(os.Args[1])
	if err != nil {
		panic(err)
	}
	histories := map[string][]porcupine.Event{}
	waiting := map[string]porcupine.Event{}
	operations := 0
	for lines := bufio.NewScanner(file); lines.Scan(); {
		found := line.FindStringSubmatch(lines.Text())
		if found == nil {
			panic("not an operation: " + lines.Text())
		}
		process, kind, f, name, value := found[1], found[2], found[3], found[4], found[5]
		values := []string{}
		for _, one := range texts.FindAllString(value, -1) {
			var decoded string
			if err := json.Unmarshal([]byte(one), &decoded); err != nil {
				panic(err)
			}
			values = append(values, decoded)
		}
		if kind == "invoke" {
			operations++
			event := porcupine.Event{Kind: porcupine.CallEvent, Value: asked{f, values}, Id: operations}
			waiting[process] = event
			histories[name] = append(histories[name], event)
			continue
		}
		id := waiting[process].Id
		delete(waiting, process)
		if kind == "fail" { // it has changed nothing, so it never happened
			histories[name] = without(histories[name], id)
			continue
		}
		event := porcupine.Event{Kind: porcupine.ReturnEvent, Value: told{kind == "ok", values}, Id: id}
		histories[name] = append(histories[name], event)
	}
	if len(waiting) > 0 {
		panic("some operations have no end")
	}
	wrong := []string{}
	for name, history := range histories {
		if !porcupine.CheckEvents(register, history) {
			wrong = append(wrong, name)
		}
	}
	if len(wrong) > 0 {
		fmt.Println("not linearizable:", strings.Join(wrong, " "))
		os.Exit(1)
	}
	fmt.Printf("%d operations on %d registers are linearizable\n", operations, len(histories))
}

func without(history []porcupine.Event, id int) []porcupine.Event {
	left := history[:0]
	for _, event := range history {
		if event.Id != id {
			left = append(left, event)
		}
	}
	return left
}
