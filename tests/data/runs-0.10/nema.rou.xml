<routes>
    <flow id="east" from="WC" to="CE" end="300" period="5"/>
    <flow id="south" from="NC" to="CS" end="300" period="5"/>
    <flow id="left" from="EC" to="CS" end="300" period="5"/>
</routes>
