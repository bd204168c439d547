;; An actor that counts. Words between @ are replaced before it is translated.
;;
;;   tag  JSON      it
;;   1    "add"     adds 1, and replies with the count and its version
;;   2    "loop"    never returns
;;   3    "trap"    traps
;;   4    "grow"    takes memory without end
;;   5    {...}     passes the message to its node as a request with the body 7, and replies with the answer
;;   6              defers its reply
;;   7              calls itself without end
;;   8              passes the message to its node 100 times
;;
;; A timer, an exit or a Down adds 100.
(module
  (import "tiebeam" "read" (func $read (param i32)))
  (import "tiebeam" "write" (func $write (param i32 i32)))
  (import "tiebeam" "request" (func $request (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 1)
  ;; The count is at 0, replies are built at 64, and the input is at 4096.
  (data (i32.const 16) "7")
  (data (i32.const 32) "too high")
  (data (i32.const 48) "no such call")
  (data (i32.const 256) "@DESCRIPTION@")
  (data (i32.const 1024) "@OUTCOME@")

  (func $add (param $amount i32)
    (i32.store (i32.const 0) (i32.add (i32.load (i32.const 0)) (local.get $amount))))

  ;; Writes (count, version) in the plain format of messages.
  (func $reply_encoded
    (i32.store16 (i32.const 64) (i32.const 0xfc01))
    (i32.store (i32.const 66) (i32.load (i32.const 0)))
    (i32.store8 (i32.const 70) (i32.const @VERSION@))
    (call $write (i32.const 64) (i32.const 7)))

  ;; Writes [count,version], from its end.
  (func $reply_json (local $at i32) (local $rest i32)
    (i32.store (i32.const 100) (i32.add (i32.const 0x5d302c) (i32.shl (i32.const @VERSION@) (i32.const 8))))
    (local.set $at (i32.const 99))
    (local.set $rest (i32.load (i32.const 0)))
    (loop $digits
      (i32.store8 (local.get $at) (i32.add (i32.const 48) (i32.rem_u (local.get $rest) (i32.const 10))))
      (local.set $at (i32.sub (local.get $at) (i32.const 1)))
      (br_if $digits (local.tee $rest (i32.div_u (local.get $rest) (i32.const 10)))))
    (i32.store8 (local.get $at) (i32.const 0x5b))
    (call $write (local.get $at) (i32.sub (i32.const 103) (local.get $at))))

  (func $tag_of_json (result i32) (local $letter i32)
    (if (i32.eq (i32.load8_u (i32.const 4096)) (i32.const 0x7b)) (then (return (i32.const 5))))
    (local.set $letter (i32.load8_u (i32.const 4097)))
    (if (i32.eq (local.get $letter) (i32.const 0x61)) (then (return (i32.const 1))))
    (if (i32.eq (local.get $letter) (i32.const 0x6c)) (then (return (i32.const 2))))
    (if (i32.eq (local.get $letter) (i32.const 0x74)) (then (return (i32.const 3))))
    (select (i32.const 4) (i32.const 0) (i32.eq (local.get $letter) (i32.const 0x67))))

  (func $recurse (call $recurse))

  (func $handle (param $tag i32) (param $is_json i32) (param $length i32) (result i32)
    (if (i32.eq (local.get $tag) (i32.const 8)) (then
      (loop $again
        (drop (call $request (i32.const 4096) (local.get $length) (i32.const 16) (i32.const 1)))
        (br_if $again (i32.lt_u (local.tee $tag (i32.add (local.get $tag) (i32.const 1))) (i32.const 108))))
      (if (i32.const @CRASHES@) (then (unreachable)))
      (return (i32.const 0))))
    (block $unknown (block $recurse (block $defer (block $request (block $grow (block $trap (block $loop (block $add
      (br_table $unknown $add $loop $trap $grow $request $defer $recurse $unknown (local.get $tag)))
      (br_if $trap (i32.const @CRASHES@))
      (call $add (i32.const 1))
      (if (local.get $is_json) (then (call $reply_json)) (else (call $reply_encoded)))
      (return (i32.const 0)))
      (loop $again (br $again)))
      (unreachable))
      (loop $again (drop (memory.grow (i32.const 16))) (br $again)))
      (local.set $length (call $request (i32.const 4096) (local.get $length) (i32.const 16) (i32.const 1)))
      (call $read (i32.const 4096))
      ;; The length of an error is its complement.
      (call $write (i32.const 4096) (i32.xor (local.get $length) (i32.shr_s (local.get $length) (i32.const 31))))
      (return (i32.const 0)))
      (return (i32.const 2)))
      (call $recurse))
    (call $write (i32.const 48) (i32.const 12))
    (i32.const 1))

  (func (export "tiebeam_1") (param $event i32) (param $number i32) (param $call i64) (param $length i32) (result i32)
    (call $read (i32.const 4096))
    (if (i32.and (i32.eq (local.get $event) (i32.const 9)) (i32.const @REFUSES_ARGS@))
      (then (call $write (i32.const 32) (i32.const 8)) (return (i32.const 1))))
    (block $other (block $job (block $import (block $export (block $info (block $json (block $message (block $describe
      (br_table $describe $other $message $json $info $other $export $import $job $other (local.get $event)))
      (call $write (i32.const 256) (i32.const @DESCRIPTION_LENGTH@))
      (br $other))
      (return (call $handle (local.get $number) (i32.const 0) (local.get $length))))
      (return (call $handle (call $tag_of_json) (i32.const 1) (local.get $length))))
      (call $add (i32.const 100))
      (br $other))
      (drop (memory.grow (i32.const @EXPORT_PAGES@)))
      (call $write (i32.const 0) (i32.const 4))
      (br $other))
      (if (i32.ge_u (i32.load (i32.const 4096)) (i32.const @REFUSES_FROM@))
        (then (call $write (i32.const 32) (i32.const 8)) (return (i32.const 1))))
      (call $add (i32.load (i32.const 4096)))
      (br $other))
      (drop (memory.grow (i32.const @EXPORT_PAGES@)))
      (call $write (i32.const 1024) (i32.const @OUTCOME_LENGTH@))
      (if (i32.const @JOB_TRAPS@) (then (unreachable))))
    (i32.const 0)))
